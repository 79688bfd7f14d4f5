// <time-chart> draws series over time with lightweight-charts, in the colours of the theme.

import { h, visible } from "../lib/dom.js";
import * as format from "../lib/format.js";
import * as charts from "../vendor/lightweight-charts/charts.js";

const DAY = new Intl.DateTimeFormat("en-US", { month: "short", day: "numeric", timeZone: "UTC" });
const KINDS = {
  candles: (colour, theme) => [charts.CandlestickSeries, {
    upColor: theme("card"), downColor: colour,
    borderUpColor: colour, borderDownColor: colour, wickUpColor: colour, wickDownColor: colour,
  }],
  line: (color) => [charts.LineSeries, { color, lineWidth: 2 }],
  dots: (color) => [charts.LineSeries, { color, lineWidth: 2, pointMarkersVisible: true, pointMarkersRadius: 3 }],
  ranges: (colour) => [charts.CandlestickSeries, { upColor: `${colour}28`, borderVisible: false, wickVisible: false }],
  depth: (colour) => [charts.BaselineSeries, {
    lineWidth: 1, topLineColor: colour, bottomLineColor: colour,
    bottomFillColor1: `${colour}30`, bottomFillColor2: `${colour}30`,
    autoscaleInfoProvider: (own) =>
      ({ priceRange: { minValue: Math.min(-0.1, own()?.priceRange?.minValue ?? 0), maxValue: 0 } }),
  }],
  columns: (colour) => [charts.HistogramSeries, { color: `${colour}70` }],
};

/**
 * Build a chart. `plot(data)` runs only when `data` is another object, and returns the panes from top to bottom:
 * `{ title, height, format, series: [{ kind, colour, points, markers, levels }] }`. Times are in seconds.
 * What follows `cursor` is faded. `onpick(time, id)` receives clicks; `id` is that of a marker or level.
 */
export function chart({ label, data, plot, cursor, onpick, tall }) {
  return h("time-chart", {
    role: "img", "aria-label": label, class: tall && "tall", ".content": { data, plot, cursor, onpick },
  });
}

export const points = (times, values) => times.map((time, i) => ({ time, value: values[i] }));

class TimeChart extends HTMLElement {
  #content;
  #chart = null;
  #series = [];
  #future = h("div.future");

  set content(content) {
    const isNew = content.data !== this.#content?.data;
    this.#content = content;
    if (!this.#chart) return;
    if (isNew) this.#draw();
    this.#placeCursor();
  }

  connectedCallback() {
    this.#chart = charts.createChart(this, {
      autoSize: true,
      handleScroll: false, // the wheel and the finger scroll the page; the URL chooses the period
      handleScale: false,
      layout: { attributionLogo: false, panes: { enableResize: false } }, // the footer has the attribution
      localization: { locale: "en-US", timeFormatter: (seconds) => format.time(seconds * format.NS_PER_S) },
      crosshair: { mode: charts.CrosshairMode.Normal },
      rightPriceScale: { borderVisible: false, entireTextOnly: true },
      timeScale: {
        timeVisible: true, minBarSpacing: 0.01, maxBarSpacing: 120, lockVisibleTimeRangeOnResize: true,
        allowBoldLabels: false,
        tickMarkFormatter: (seconds, type) =>
          (type === charts.TickMarkType.DayOfMonth ? DAY.format(seconds * 1e3) : null),
      },
    });
    this.#chart.subscribeClick(({ time, hoveredObjectId }) => time && this.#content.onpick?.(time, hoveredObjectId));
    this.append(this.#future);
    addEventListener("themechange", this.#draw);
    this.#draw();
  }

  disconnectedCallback() {
    removeEventListener("themechange", this.#draw);
    this.#chart.remove();
    [this.#chart, this.#series] = [null, []];
  }

  #draw = () => {
    const style = getComputedStyle(this);
    const colours = {};
    const theme = (name) => (colours[name] ??= style.getPropertyValue(`--${name}`));
    this.#chart.applyOptions({
      layout: {
        background: { color: theme("card") }, textColor: theme("soft"), fontFamily: style.fontFamily, fontSize: 11,
        panes: { separatorColor: theme("line") },
      },
      grid: { vertLines: { visible: false }, horzLines: { color: `${theme("line")}80` } },
      timeScale: { borderColor: theme("line") },
    });
    const panes = this.#content.plot(this.#content.data);
    const before = this.#series; // removed last, because a pane disappears with its last series
    this.#series = panes.flatMap((pane, index) => pane.series.map((each) => this.#add(each, pane, index, theme)));
    for (const series of before) this.#chart.removeSeries(series);
    // A marker keeps the place that its time has on the axis now, and every series added or removed shifts the places.
    panes.flatMap((pane) => pane.series).forEach(({ markers }, n) => {
      const coloured = markers?.map((marker) => ({ ...marker, color: theme(marker.colour) }));
      if (coloured) charts.createSeriesMarkers(this.#series[n], coloured, { autoScale: false });
    });
    this.#chart.panes().forEach((pane, index) => {
      pane.setStretchFactor(panes[index].height);
      pane.priceScale("right").applyOptions({ scaleMargins: { top: index ? 0.26 : 0.1, bottom: 0.08 } });
    });
    this.#series[0].attachPrimitive(painter(() => this.#placeCursor()));
    this.#chart.timeScale().fitContent();
  };

  #add(wanted, pane, index, theme) {
    const [type, options] = KINDS[wanted.kind](theme(wanted.colour), theme);
    const priceFormat = { type: "custom", formatter: pane.format, minMove: 1e-8 };
    const plain = { priceLineVisible: false, lastValueVisible: false, crosshairMarkerVisible: false };
    const series = this.#chart.addSeries(type, { ...plain, priceFormat, ...options }, index);
    series.setData(wanted.points);
    if (wanted === pane.series[0]) series.attachPrimitive(title(visible(pane.title), this.#chart.options().layout));
    if (wanted.levels) series.attachPrimitive(levels(wanted.levels, this.#chart.timeScale(), series, theme));
    return series;
  }

  #placeCursor() {
    const scale = this.#chart.timeScale();
    this.#future.hidden = this.#content.cursor == null;
    if (this.#future.hidden) return;
    const x = Math.min(xOf(scale, this.#content.cursor) + scale.options().barSpacing / 2, scale.width());
    Object.assign(this.#future.style, { left: `${x}px`, width: `${scale.width() - x}px` });
  }
}

/** Return the position of a time. One that falls into a gap in the data moves to the nearest point. */
const xOf = (scale, time) => scale.logicalToCoordinate(scale.timeToIndex(time, true) ?? 0);

/** Return a plugin that calls `paint(context, size)` whenever its pane is drawn. */
function painter(paint) {
  const draw = (target) => target.useMediaCoordinateSpace(({ context, mediaSize }) => paint(context, mediaSize));
  const views = [{ renderer: () => ({ draw }) }];
  return { paneViews: () => views };
}

function title(text, { fontFamily, textColor, background }) {
  return painter((context) => {
    const font = `600 11px ${fontFamily}`;
    Object.assign(context, { font, fillStyle: textColor, strokeStyle: background.color, lineWidth: 4 });
    context.strokeText(text, 0, 14);
    context.fillText(text, 0, 14);
  });
}

/** Draw each `{ from, to, price, colour, id }` as a horizontal line that can be clicked. */
function levels(all, scale, series, theme) {
  let lines = [];
  const plugin = painter((context) => {
    lines = all.map(({ from, to, price, colour, id }) => {
      const [left, right] = [xOf(scale, from) - 2, xOf(scale, to) + 2];
      const top = Math.round(series.priceToCoordinate(price));
      context.fillStyle = `${theme(colour)}b0`;
      context.fillRect(left, top, right - left, 1);
      return { id, left, right, top };
    });
  });
  const hitTest = (x, y) => {
    const line = lines.find(({ left, right, top }) => left <= x && x <= right && Math.abs(y - top) <= 3);
    return line ? { externalId: line.id, zOrder: "normal", cursorStyle: "pointer" } : null;
  };
  return { ...plugin, hitTest };
}

customElements.define("time-chart", TimeChart);
