"""Measures the tasks with which the dashboard's Overview blocks the browser. Run it on a quiet
machine with `scripts/test bench-dashboard-tasks`."""

import time

import pytest

pytestmark = [pytest.mark.needs("browser"), pytest.mark.tier(4)]

# This JavaScript runs before the page. It records the tasks of more than 50 ms, and extends each
# node's history to the ten minutes that a cluster has after running for that long.
PREPARE = """
window.longTasks = [];
new PerformanceObserver(list => longTasks.push(...list.getEntries().map(task => task.duration)))
    .observe({type: "longtask"});
const send = window.fetch;
window.fetch = async (url, options) => {
    const response = await send(url, options);
    if (!url.includes("overview/history")) return response;
    const history = await response.json();
    for (const {samples} of history.nodes) {
        for (let i = samples.length; i < 600; i++) {
            const time_ms = samples[0].time_ms - 1000, us = 500 + (i * 7919) % 3000;
            samples.unshift({...samples[0], time_ms, reads: us, p99_us: us, commit_p99_us: us});
        }
    }
    return Response.json(history);
};
"""


class Settings:
    pictures = ""  # a directory for a screenshot
    seconds = 30.0  # the duration of the measurement


def cpu_seconds(browser):
    metrics = browser.devtools("Performance.getMetrics")["metrics"]
    return next(each["value"] for each in metrics if each["name"] == "ThreadTime")


def print_tasks(browser, phase):
    tasks = browser.run("return longTasks.splice(0)")
    longest = f"; the longest took {max(tasks):.0f} ms" if tasks else ""
    print(f"dashboard: {phase}: {len(tasks)} tasks above 50 ms{longest}", flush=True)


def test_long_tasks_of_the_overview(browser, new_cluster, settings):
    """Prints the long tasks, and the CPU time of the page, which depends less on other load."""
    cluster = new_cluster(6, ["--shards", "2"])
    cluster.wait_preferred_leaders()
    browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=PREPARE)
    browser.visit(f"http://{cluster.nodes[0].address}/ui/")
    browser.wait_count("#charts .legend:has(li)", 6)
    time.sleep(2)
    print_tasks(browser, "loading")

    browser.devtools("Performance.enable", timeDomain="threadTicks")
    before = cpu_seconds(browser)
    time.sleep(settings.seconds)
    used_ms = 1000 * (cpu_seconds(browser) - before) / settings.seconds
    print_tasks(browser, f"{settings.seconds:.0f} s of updates")
    print(f"dashboard: the page uses {used_ms:.0f} ms of CPU time in each second")
    assert len(browser.texts("#nodes tr")) == 6
    browser.save("overview")
