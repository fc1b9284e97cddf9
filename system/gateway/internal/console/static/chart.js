// This module draws line charts. The SVG stretches to fit its container, and the labels are HTML,
// so that a chart needs no redrawing when the window is resized.

import { h } from "./dom.js";
import { none } from "./format.js";

// ceiling returns a number of at least value whose quarters are round. With a base of 1024, they
// are round in binary units.
export function ceiling(value, base = 1000) {
  const unit = base ** Math.max(0, Math.floor(Math.log(value) / Math.log(base)));
  const steps = [1, 2, 3, 5, 10, 15, 20, 25, 30, 40, 50, 75, 100, 150, 200, base / 4];
  return 4 * unit * steps.find((step) => 4 * unit * step >= value);
}

// chart returns a line chart with a legend. The legend shows the values at the point that the
// pointer or the arrow keys have selected, or else at the point with the index initial.
//
//   points   the data, in ascending order of x
//   x        returns the position of a point, from 0 to 1
//   caption  returns the label of a point
//   ticks    the labels of the horizontal axis, which are evenly spaced
//   series   a list of {label, color, y}; y returns the value at a point, or NaN for a gap
//   max      the top of the vertical axis
//   format   formats a value
export function chart(view, title, { points, x, caption, ticks, series, max, format, initial = points.length - 1 }) {
  const stateKey = `chart ${title}`;
  const chosen = points.findIndex((point) => caption(point) === view.state[stateKey]);
  const index = chosen < 0 ? initial : chosen;
  const point = points[index];
  const select = (i) => {
    const label = points[i] && caption(points[i]);
    if (label !== view.state[stateKey]) view.set({ [stateKey]: label });
  };
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const distances = points.map((p) => Math.abs(x(p) - (event.clientX - box.left) / box.width));
    select(distances.indexOf(Math.min(...distances)));
  };
  const onkeydown = (event) => {
    const target = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: points.length - 1 }[event.key];
    if (target === undefined || event.altKey) return;
    event.preventDefault();
    if (points[target]) select(target);
  };
  const left = (p) => (100 * x(p)).toFixed(2);
  const top = (value) => (100 - (100 * value) / max).toFixed(2);
  const valueOf = (s) => (Number.isFinite(s.y(point)) ? format(s.y(point)) : none);
  const quarters = [4, 3, 2, 1, 0];

  return h("div.chart", { key: stateKey },
    h("div.legend",
      series.map((s) => h(`span.${s.color}`, h("i"), s.label, h("b", valueOf(s)))),
      h("span.caption", caption(point))),
    h("div.y-axis", { "aria-hidden": "true" }, quarters.map((q) => h("span", format((max * q) / 4)))),
    h("div.plot", {
      tabindex: 0, role: "slider", "aria-label": title,
      "aria-valuemin": 0, "aria-valuemax": points.length - 1, "aria-valuenow": index,
      "aria-valuetext": `${caption(point)}: ${series.map((s) => `${s.label} ${valueOf(s)}`).join(", ")}`,
      onpointermove, onkeydown, onpointerleave: () => select(-1), onblur: () => select(-1),
    },
      h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" },
        quarters.map((q) => h("line.rule", { x1: 0, x2: 100, y1: 25 * q, y2: 25 * q })),
        series.map((s) => runs(points, s.y).map((run) => {
          const line = `M${run.map((p) => `${left(p)} ${top(s.y(p))}`).join("L")}h0`;
          return [
            h(`path.area.${s.color}`, { d: `${line}V100H${left(run[0])}z` }),
            h(`path.line.${s.color}`, { d: line }),
          ];
        })),
        h("line.cursor", { x1: left(point), x2: left(point), y1: 0, y2: 100 })),
      series.filter((s) => Number.isFinite(s.y(point))).map((s) =>
        h(`i.dot.${s.color}`, { style: `left:${left(point)}%;top:${top(s.y(point))}%` }))),
    h("div.x-axis", { "aria-hidden": "true" }, ticks.map((tick) => h("span", tick))));
}

// runs splits points at those that have no value.
function runs(points, y) {
  const all = [[]];
  for (const point of points) {
    if (Number.isFinite(y(point))) {
      all.at(-1).push(point);
    } else {
      all.push([]);
    }
  }
  return all.filter((run) => run.length > 0);
}
