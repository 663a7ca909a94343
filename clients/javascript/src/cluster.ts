// What a client knows about its cluster, and when it concludes that another cluster has taken its place.

import { setMaxListeners } from "node:events";
import { ClusterChangedError, type Outcome } from "./errors.js";
import type { Pool, Response } from "./pool.js";
import type { Routes } from "./routes.js";

/** The state that becomes invalid when the endpoints lead to another cluster. */
export class Cluster {
  readonly #replacing = new AbortController();
  readonly replaced: AbortSignal = this.#replacing.signal;
  /** The id in /v1/tablets, once the client has read the replicas. */
  longId?: string;
  hasShards?: boolean;
  /** The request in progress that mirrors share. */
  checkpoint?: Promise<string>;

  /** `id` is the value of Trilith-Cluster. It is undefined until a response has had that header. */
  constructor(readonly routes: Routes | undefined, public id?: string) {
    setMaxListeners(0, this.replaced);
  }

  markReplaced(): void {
    this.#replacing.abort();
  }
}

/** The context of a call. */
export interface Scope {
  /** The cluster for which the call is meant; by default the present one. Related calls must name the same. */
  cluster?: Cluster;
  /** True if the errors of the call do not reach the application. */
  isBackground?: boolean;
}

/**
 * Adopts another cluster once one of its nodes has responded, and every endpoint has then failed without a response from
 * the present cluster. That round may span several calls, because a timeout suffices only for a few silent endpoints.
 */
export class ClusterTracker {
  current: Cluster;
  #round?: { otherId: string; failed: Set<Pool> };
  #isUnreported = false;

  constructor(private readonly createRoutes: () => Routes | undefined, private readonly onChange: () => void) {
    this.current = new Cluster(createRoutes());
  }

  /** Records the cluster id of a response, and returns whether the call was meant for another cluster. */
  isForeign(cluster: Cluster, response: Response, isEndpoint: boolean): boolean {
    const id = response.header("trilith-cluster");
    cluster.id ??= id;
    const isForeign = id !== undefined && id !== cluster.id;
    if (cluster !== this.current) return isForeign;
    if (isForeign && isEndpoint) this.#round = { otherId: id, failed: this.#round?.failed ?? new Set() };
    else if (!isForeign && (id !== undefined || response.status < 500)) this.#round = undefined;
    return isForeign;
  }

  recordFailure(cluster: Cluster, endpoint: Pool, endpoints: readonly Pool[]): void {
    if (cluster !== this.current || !this.#round) return;
    const { otherId, failed } = this.#round;
    failed.add(endpoint);
    if (!endpoints.every((each) => failed.has(each))) return;
    this.current = new Cluster(this.createRoutes(), otherId);
    this.#round = undefined;
    this.#isUnreported = true;
    this.onChange();
    cluster.markReplaced();
  }

  /** Throws if the cluster of the call is replaced, or if the application has not been told of the last change. */
  check({ cluster, isBackground }: Scope, outcome?: Outcome): void {
    if (!cluster?.replaced.aborted && (isBackground || !this.#isUnreported)) return;
    if (!isBackground) this.#isUnreported = false;
    const message = "the endpoints lead to another cluster than before, which later calls will use; " +
      "earlier revisions, positions, locks and leases are not valid there";
    throw new ClusterChangedError("wrong_cluster", message, outcome);
  }
}
