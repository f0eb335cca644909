// Draws the series of each `data-chart` with uPlot. The caption has the same in words.
"use strict";

(() => {
  // Distinct with each kind of colour blindness, and on both themes.
  const COLOURS = ["#3b82d6", "#d97a06", "#12a07a", "#c660a0", "#8c8c2a", "#8b6fe0"];
  const DASHES = [[], [7, 3], [2, 3]];
  const HEIGHT = 170;
  const plots = new WeakMap();

  function draw(figure) {
    const { times, series } = JSON.parse(figure.dataset.chart);
    const holder = figure.querySelector(".plot");
    const data = [times, ...series.map(({ values }) => values)];
    const { color: stroke, borderTopColor: line } = getComputedStyle(holder);
    const look = JSON.stringify([series.map(({ name }) => name), stroke, holder.clientWidth]);
    const known = plots.get(holder);
    if (known?.look === look) return known.plot.setData(data);
    known?.plot.destroy();
    const axis = { stroke, grid: { stroke: line, width: 1 }, ticks: { show: false } };
    const clock = (seconds) => new Date(seconds * 1000).toISOString().slice(11, 19);
    const options = {
      width: holder.clientWidth,
      height: HEIGHT,
      padding: [8, 28, 0, 0],
      cursor: { drag: { x: false }, sync: { key: "history" } },
      legend: { markers: { width: 0, fill: (_plot, index) => COLOURS[(index - 1) % COLOURS.length] } },
      scales: { y: { range: (_plot, _min, max) => [0, max > 0 ? max * 1.1 : 1] } },
      axes: [
        { ...axis, size: 28, space: 80, values: (_plot, ticks, _axis, _space, step) => ticks.map((at) => clock(at).slice(0, step < 60 ? 8 : 5)) },
        { ...axis, size: 52 },
      ],
      series: [
        { label: "UTC", value: (_plot, at) => (at ? clock(at) : "") },
        ...series.map(({ name }, at) => ({
          label: name,
          stroke: COLOURS[at % COLOURS.length],
          dash: DASHES[at % DASHES.length],
          width: 2,
          points: { show: times.length < 3 },
          value: (_plot, value) => value ?? "",
        })),
      ],
    };
    plots.set(holder, { look, plot: new uPlot(options, data, holder) });
  }

  const drawAll = () => document.querySelectorAll("[data-chart]").forEach(draw);
  document.addEventListener("redraw", drawAll);
  addEventListener("resize", drawAll);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawAll);
  drawAll();
})();
