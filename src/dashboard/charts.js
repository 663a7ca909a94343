/* charts.js - draws the samples of the last ten minutes with Chart.js.
 *
 * A canvas is opaque to a screen reader, so the legends are elements, and have the newest values.
 */

import {sleep} from "./api.js";
import "./chart.min.js"; // It defines the global Chart.
import {$, html, update} from "./dom.js";
import {clock, count, latency, moment, size} from "./format.js";
import {beginningOf, sampleAt} from "./history.js";
import {largest, median, sum} from "./model.js";

const SPAN_MS_MIN = 60000;
const LARGE_DELAY_MS = 4000; // The newest samples of a large cluster may be this old.
const COLORS_COUNT = 8; // style.css defines --color-0 to --color-7.
const TICK_STEPS_MS = [15000, 30000, 60000, 120000, 300000];
const TICK_PIXELS_MIN = 95;
const DOT_RADIUS = 2;

/* A series has a label, a color, and a function that makes a value of one second's samples. */
function combined(label, color, field, combine) {
    return {
        label,
        color,
        valueOf: samples => {
            const known = samples.filter(Boolean);
            return known.length === 0 ? null : combine(known.map(sample => sample[field]));
        },
    };
}

/* A large cluster gets two lines instead of a line for each node. */
const perNode =
    field =>
    ({nodes, isLarge}) =>
        isLarge
            ? [combined("median node", 0, field, median), combined("worst node", 1, field, largest)]
            : nodes.map((node, i) => ({
                  label: node.name,
                  color: i % COLORS_COUNT,
                  valueOf: samples => samples[i]?.[field] ?? null,
              }));

const CHARTS = [
    {
        title: "Requests per second",
        format: count,
        top: 4,
        series: () => [combined("reads", 0, "reads", sum), combined("writes", 1, "writes", sum)],
    },
    {
        title: "Latency on the slowest node",
        format: latency,
        top: 1000,
        series: () => [
            combined("p50", 0, "p50_us", largest),
            combined("p99", 1, "p99_us", largest),
        ],
    },
    {
        title: "Errors per second",
        format: count,
        top: 4,
        series: () => [combined("errors", 3, "errors", sum)],
    },
    {title: "Log commit time, p99", format: latency, top: 1000, series: perNode("commit_p99_us")},
    {title: "Data on disk", format: size, isBinary: true, series: perNode("data_bytes")},
    {title: "Memory", format: size, isBinary: true, series: perNode("memory_bytes")},
];

const cssColor = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/* This plugin draws a dashed line at the time of each election. */
const electionMarks = {
    id: "elections",
    beforeDatasetsDraw({ctx, chartArea, scales: {x}}, _, {times = []}) {
        ctx.save();
        ctx.strokeStyle = cssColor("muted");
        ctx.setLineDash([3, 4]);
        ctx.beginPath();
        for (const timeMs of times.filter(each => each >= x.min && each <= x.max)) {
            ctx.moveTo(x.getPixelForValue(timeMs), chartArea.top);
            ctx.lineTo(x.getPixelForValue(timeMs), chartArea.bottom);
        }
        ctx.stroke();
        ctx.restore();
    },
};

/* This plugin draws a value without neighbors as a dot, because it is part of no line. Giving each
 * point its own radius instead would make Chart.js resolve all options for each of them, which
 * takes most of the time of an update. */
const loneValues = {
    id: "loneValues",
    afterDatasetDraw({ctx, data}, {index, meta: {data: points}}) {
        const isGap = i => points[i]?.skip ?? true;
        ctx.save();
        ctx.fillStyle = data.datasets[index].borderColor;
        points.forEach(({x, y}, i) => {
            if (isGap(i) || !isGap(i - 1) || !isGap(i + 1)) return;
            ctx.beginPath();
            ctx.arc(x, y, DOT_RADIUS, 0, 2 * Math.PI);
            ctx.fill();
        });
        ctx.restore();
    },
};

/* Puts the ticks at round times. Chart.js would need a date library for that. */
function placeTimeTicks(axis) {
    const fits = stepMs => (axis.chart.width * stepMs) / (axis.max - axis.min) >= TICK_PIXELS_MIN;
    const stepMs = TICK_STEPS_MS.find(fits) ?? TICK_STEPS_MS.at(-1);
    axis.ticks = [];
    for (let value = Math.ceil(axis.min / stepMs) * stepMs; value < axis.max; value += stepMs) {
        axis.ticks.push({value});
    }
}

function createChart({title, format, top}) {
    const canvas = html("canvas", {role: "img", "aria-label": `${title}, over time`});
    const legend = html("ul", {class: "legend"});
    $("charts").append(
        html(
            "div",
            {class: "card"},
            html("h3", {}, title),
            html("div", {class: "plot"}, canvas),
            legend,
        ),
    );
    const color = () => cssColor("muted");
    const chart = new Chart(canvas, {
        type: "line",
        plugins: [electionMarks, loneValues],
        options: {
            animation: false,
            parsing: false,
            maintainAspectRatio: false,
            interaction: {mode: "index", intersect: false},
            elements: {line: {borderWidth: 1.5, borderJoinStyle: "round"}, point: {radius: 0}},
            scales: {
                x: {
                    type: "linear",
                    grid: {display: false, drawBorder: false},
                    afterBuildTicks: placeTimeTicks,
                    ticks: {color, callback: clock, maxRotation: 0, align: "inner"},
                },
                y: {
                    beginAtZero: true,
                    suggestedMax: top,
                    afterFit: axis => {
                        axis.width = 56;
                    },
                    grid: {color: () => cssColor("line"), drawBorder: false, drawTicks: false},
                    ticks: {color, callback: format, maxTicksLimit: 5, precision: 0, padding: 6},
                },
            },
            plugins: {
                legend: {display: false},
                elections: {},
                tooltip: {
                    callbacks: {
                        title: ([item]) => moment(item.parsed.x),
                        label: item => `${item.dataset.label}: ${format(item.parsed.y)}`,
                    },
                },
            },
        },
    });
    return {chart, legend};
}

function drawChart({chart, legend}, {series, format, isBinary}, {cluster, seconds, electionTimes}) {
    const lines = series(cluster).map(({label, color, valueOf}) => ({
        label,
        color,
        data: seconds.map(({timeMs, samples}) => ({x: timeMs, y: valueOf(samples)})),
    }));
    chart.data.datasets = lines.map(({label, color, data}, i) =>
        Object.assign(chart.data.datasets[i] ?? {}, {
            label,
            data,
            borderColor: cssColor(`color-${color}`),
            backgroundColor: cssColor(`color-${color}`),
        }),
    );
    const {scales, plugins} = chart.options;
    scales.x.min = seconds[0].timeMs;
    scales.x.max = seconds.at(-1).timeMs;
    if (isBinary) {
        const peak = largest(lines.map(({data}) => largest(data.map(point => point.y)))) || 4;
        scales.y.ticks.stepSize = 2 ** Math.ceil(Math.log2(peak / 4));
    }
    plugins.elections.times = electionTimes;
    chart.update();
    update(
        legend,
        lines.map(({label, color, data}) =>
            html(
                "li",
                {class: `color-${color}`},
                `${label} `,
                html("b", {}, format(data.at(-1).y)),
            ),
        ),
    );
}

Chart.defaults.font.family = getComputedStyle(document.body).fontFamily;
Chart.defaults.font.size = 11;

const charts = [];
let awaited = null; // The newest state that has not been drawn.
let isDrawing = false;

function dataOf({cluster, elections}) {
    const endMs = cluster.timeMs - (cluster.isLarge ? LARGE_DELAY_MS : 0);
    const beginMs = Math.min(beginningOf(cluster), endMs - SPAN_MS_MIN);
    const times = [];
    for (let second = Math.ceil(beginMs / 1000); second * 1000 < endMs; second++) {
        times.push(second * 1000);
    }
    // The last point has the newest samples, so the legends agree with the table of nodes.
    const seconds = [...times, endMs].map(timeMs => ({
        timeMs,
        samples: cluster.nodes.map(node => sampleAt(node, timeMs)),
    }));
    return {cluster, seconds, electionTimes: elections.map(each => each.time_ms)};
}

/* Each chart is drawn in a task of its own, so that the browser can handle input between them. */
async function drawAwaited() {
    while (awaited !== null) {
        const data = dataOf(awaited);
        awaited = null;
        for (const [i, description] of CHARTS.entries()) {
            await sleep(0);
            drawChart((charts[i] ??= createChart(description)), description, data);
        }
    }
}

export function showCharts(state) {
    awaited = state;
    if (isDrawing) return;
    isDrawing = true;
    drawAwaited().finally(() => (isDrawing = false));
}
