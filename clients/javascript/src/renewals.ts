// Bounds the number of calls for locks and leases that are in progress, each of which needs a socket.

export const RENEWALS_MAX = 64;
/** The calls that each tablet may always have, so that a tablet without a quorum cannot block the others. */
const RESERVED_PER_TABLET = 2;

interface Tablet {
  runningCount: number;
  /** The waiting calls in the order of their deadlines. */
  waiting: { deadline: number; admit: () => void }[];
}

/** Admits waiting calls in the order of their deadlines. */
export class Renewals {
  readonly #tablets = new Map<number, Tablet>();
  #runningCount = 0;

  /** Runs the function in its turn, or as soon as the signal is aborted. The function has to check the signal. */
  async run<T>(
    number: number, deadline: number, signal: AbortSignal | undefined, body: (hasWaited: boolean) => Promise<T>,
  ): Promise<T> {
    if (signal?.aborted) return body(false);
    const tablet = this.#tablets.get(number) ?? { runningCount: 0, waiting: [] };
    this.#tablets.set(number, tablet);
    const mustWait = !this.#hasCapacity(tablet);
    await new Promise<void>((resolve) => {
      const { waiting } = tablet;
      const admit = () => {
        waiting.splice(waiting.findIndex((call) => call.admit === admit), 1);
        signal?.removeEventListener("abort", admit);
        tablet.runningCount++;
        this.#runningCount++;
        resolve();
      };
      waiting.splice(waiting.findLastIndex((call) => call.deadline <= deadline) + 1, 0, { deadline, admit });
      signal?.addEventListener("abort", admit);
      this.#admit();
    });
    try {
      return await body(mustWait);
    } finally {
      tablet.runningCount--;
      this.#runningCount--;
      this.#admit();
    }
  }

  #hasCapacity({ runningCount }: Tablet): boolean {
    return runningCount < RESERVED_PER_TABLET || this.#runningCount < RENEWALS_MAX;
  }

  #admit(): void {
    for (;;) {
      let next;
      for (const tablet of this.#tablets.values()) {
        const [first] = tablet.waiting;
        if (first && this.#hasCapacity(tablet) && (!next || first.deadline < next.deadline)) next = first;
      }
      if (!next) return;
      next.admit();
    }
  }
}
