// <time-chart> draws series over time with lightweight-charts, in the colours of the theme.

import { h, patch, visible } from "reports/lib/dom.js";
import * as format from "reports/lib/format.js";
import * as charts from "reports/vendor/lightweight-charts/charts.js";

/** Return a day such as "Mar 5". Intl would load its calendars and time zones first, on every page. */
const dayOf = (seconds) => new Date(seconds * 1e3).toUTCString().replace(/^\w+, 0?(\d+) (\w+).*/, "$2 $1");
const SETTLE_MS = 150;
const MIN_POINTS = 5;
const MOST_MARGIN = 0.55; // share of a pane that its readings may take from the lines
const AXIS_PX = 76; // fits most labels: another width resizes every canvas, and lays out the page for each
const KINDS = {
  candles: (_, theme) => [charts.CandlestickSeries, {
    upColor: theme("rise"), wickUpColor: theme("rise"), downColor: theme("fall"), wickDownColor: theme("fall"),
    borderVisible: false,
  }],
  line: (color) => [charts.LineSeries, { color, lineWidth: 2 }],
  thin: (color) => [charts.LineSeries, { color, lineWidth: 1 }],
  dashed: (color) => [charts.LineSeries, { color, lineWidth: 2, lineStyle: charts.LineStyle.Dashed }],
  dotted: (color) => [charts.LineSeries, { color, lineWidth: 2, lineStyle: charts.LineStyle.Dotted }],
  unseen: () => [charts.LineSeries, { lineVisible: false }],
  ranges: (colour) => [charts.CandlestickSeries, { upColor: `${colour}28`, borderVisible: false, wickVisible: false }],
  depth: (colour) => [charts.BaselineSeries, {
    lineWidth: 1, topLineColor: colour, bottomLineColor: colour,
    bottomFillColor1: `${colour}30`, bottomFillColor2: `${colour}30`,
  }],
  columns: (colour) => [charts.HistogramSeries, { color: `${colour}70` }],
  volume: (colour) => [charts.HistogramSeries, { color: `${colour}38`, priceScaleId: "volume" }],
};
const SHAPES = {
  up: "M0-1 1 .9H-1z", down: "M0 1 1-.9H-1z", square: "M-.7-.7H.7V.7H-.7z", diamond: "M0-1 .8 0 0 1-.8 0z",
  circle: "M-.7 0a.7.7 0 0 0 1.4 0 .7.7 0 0 0-1.4 0",
};
/** How far a key moves the left and the right edge, in widths of the view. */
const KEYS = { ArrowLeft: [-0.25, -0.25], ArrowRight: [0.25, 0.25], "+": [0.25, -0.25], "=": [0.25, -0.25], "-": [-0.5, 0.5] };

/**
 * Build a chart. `plot(data)` runs only when `data` or `variant` has changed, and returns the panes from top to bottom:
 * `{ title, height, format, isLog, includes, series, boxes, marks }`. Times are in seconds. The scale covers `includes`.
 * - A series is `{ kind, colour, points, name, markers }`. One with a `name` is read out under the pointer, and so are
 *   the `[name, text, colour]` that the pane's `read(time)` returns. `markers` are marks on its points.
 * - A box is `{ from, to, top, bottom, colour, alpha, label, isPath }`; a side that is left out is the pane's edge.
 * - A mark is `{ time, price, offset, shape, colour, letter }`. Without a price, `offset` counts from the bottom.
 * Boxes and marks with a `text`, or a function for it, show it under the pointer. `onpick(time, item)` receives clicks.
 * `view` is `[from, to]`. Dragging and zooming call `onview` with another one; `step` is the length of a point.
 * What follows `cursor` is faded.
 */
export function chart({ label, ...content }) {
  const movable = content.onview && { class: "tall", tabindex: 0 };
  return h("time-chart", { role: "img", "aria-label": label, ...movable, ".content": content });
}

export const points = (times, values) => times.map((time, i) => ({ time, value: values[i] ?? undefined }));

/** Return the index of the last of these ascending times that is not after `time`, or -1. */
export function indexAt(times, time) {
  let [lo, hi] = [0, times.length];
  while (lo < hi) {
    const middle = (lo + hi) >> 1;
    if (times[middle] > time) hi = middle;
    else lo = middle + 1;
  }
  return lo - 1;
}

class TimeChart extends HTMLElement {
  #content;
  #drawn = {};
  #chart = null;
  #panes = [];
  #series = [];
  #times = [];
  #targets = [];
  #colours = {};
  #gesture = null;
  #listening;
  #overlay = h("div.overlay");

  set content(content) {
    this.#content = content;
    if (this.isConnected && !this.#gesture) this.#draw();
  }

  connectedCallback() {
    this.#listening = new AbortController();
    const on = (target, types, listener) => types.split(" ").forEach((type) =>
      target.addEventListener(type, listener, { signal: this.#listening.signal, capture: true }));
    on(window, "themechange", () => {
      [this.#drawn, this.#colours] = [{}, {}];
      this.#draw();
    });
    if (this.#content.onview) {
      on(this, "mousedown touchstart wheel", () => clearTimeout((this.#gesture ??= { range: this.#range() }).timer));
      on(this, "wheel", () => this.#settle(SETTLE_MS));
      on(window, "mouseup touchend touchcancel", ({ touches }) => !touches?.length && this.#settle(0));
      on(this, "keydown", (event) => {
        if (!KEYS[event.key] || event.ctrlKey || event.metaKey || event.altKey) return;
        event.preventDefault();
        this.move(event.key);
      });
    }
    this.append(this.#overlay);
    this.#draw();
  }

  disconnectedCallback() {
    this.#listening.abort();
    clearTimeout(this.#gesture?.timer);
    this.#chart.remove();
    [this.#chart, this.#gesture, this.#drawn] = [null, null, {}];
  }

  /** Zoom or pan as a key does. */
  move(key) {
    const [[from, to], [left, right]] = [this.#range(), KEYS[key]];
    const [lo, hi] = [from + Math.round(left * (to - from + 1)), to + Math.round(right * (to - from + 1))];
    if (key === "-" || hi - lo + 1 >= MIN_POINTS) this.#report([lo, hi]);
  }

  /** Return the indices of the first and the last point in view. During a gesture they may lie outside the data. */
  #range() {
    const { from = 0, to = this.#times.length - 1 } = this.#chart.timeScale().getVisibleLogicalRange() ?? {};
    return [from, to].map(Math.round);
  }

  /** Propose a view, moved back into the data. */
  #report([from, to]) {
    const shift = Math.max(0, -from) - Math.max(0, to + 1 - this.#times.length);
    const [first, last] = [this.#times[Math.max(0, from + shift)], this.#times[to + shift] ?? this.#times.at(-1)];
    this.#content.onview([first, last + this.#drawn.step]);
  }

  /** End a gesture. It only proposes a view: what is drawn always follows from the content, and so from the URL. */
  #settle(ms) {
    if (!this.#gesture) return;
    clearTimeout(this.#gesture.timer);
    this.#gesture.timer = setTimeout(() => {
      const hasMoved = String(this.#gesture.range) !== String(this.#range());
      this.#gesture = this.#drawn.place = null;
      if (hasMoved) this.#report(this.#range());
      else this.#draw();
    }, ms);
  }

  #theme = (name) => (this.#colours[name] ??= getComputedStyle(this).getPropertyValue(`--${name}`));

  #draw() {
    const { data, variant, plot, view, step, cursor } = this.#content;
    if (data !== this.#drawn.data || variant !== this.#drawn.variant) {
      this.#panes = plot(data);
      const all = this.#panes.flatMap((pane) => pane.series);
      const form = JSON.stringify(this.#panes.map((pane) => [pane.height, pane.series.map((x) => x.kind + x.colour)]));
      if (form !== this.#drawn.form) this.#create();
      this.#series.flat().forEach((series, n) => series.setData(all[n].points));
      this.#chart.panes().forEach((pane, n) => {
        const [scale, mode] = [pane.priceScale("right"), charts.PriceScaleMode[this.#panes[n].isLog ? "Logarithmic" : "Normal"]];
        if (scale.options().mode !== mode) scale.applyOptions({ mode });
      });
      const times = new Set();
      for (const each of all) for (const { time } of each.points) times.add(time);
      this.#times = [...times].sort((a, b) => a - b);
      this.#drawn = { data, variant, form, step };
    }
    if (this.#drawn.place === String([view, cursor])) return; // a click elsewhere on the page repaints nothing
    this.#drawn.place = String([view, cursor]);
    const [from, to] = view ? [indexAt(this.#times, view[0] - step) + 1, indexAt(this.#times, view[1] - 1)] : [0, Infinity];
    const timeVisible = !(step >= 86400);
    if (timeVisible !== this.#chart.options().timeScale.timeVisible) this.#chart.applyOptions({ timeScale: { timeVisible } });
    this.#chart.timeScale().setVisibleLogicalRange({ from, to: Math.max(from, Math.min(to, this.#times.length - 1)) });
  }

  #create() {
    const [theme, moves] = [this.#theme, Boolean(this.#content.onview)];
    this.#chart?.remove();
    this.style.setProperty("--panes", this.#panes.reduce((sum, { height }) => sum + height, 0));
    this.#chart = charts.createChart(this, {
      autoSize: true,
      handleScroll: moves && { vertTouchDrag: false },
      handleScale: moves && { axisPressedMouseMove: { time: true, price: false }, axisDoubleClickReset: false },
      kineticScroll: { touch: false },
      layout: {
        attributionLogo: false, // the footer has the attribution
        background: { color: theme("card") }, textColor: theme("soft"),
        fontFamily: getComputedStyle(this).fontFamily, fontSize: 11,
        panes: { enableResize: false, separatorColor: theme("line") },
      },
      grid: { vertLines: { visible: false }, horzLines: { color: `${theme("line")}80` } },
      localization: { locale: "en-US", timeFormatter: (seconds) => format.time(seconds * format.NS_PER_S) },
      crosshair: { mode: charts.CrosshairMode.Normal },
      rightPriceScale: { borderVisible: false, entireTextOnly: true, minimumWidth: AXIS_PX },
      timeScale: {
        minBarSpacing: 0.01, lockVisibleTimeRangeOnResize: true, allowBoldLabels: false, borderColor: theme("line"),
        shiftVisibleRangeOnNewBar: false,
        tickMarkFormatter: (seconds, type) =>
          (type === charts.TickMarkType.DayOfMonth ? dayOf(seconds) : null),
      },
    });
    this.#series = this.#panes.map((pane, index) => pane.series.map((each) => this.#add(each, index)));
    this.#chart.panes().forEach((pane, index) => {
      const { height } = this.#panes[index];
      const scaleMargins = index || !moves ? { top: index ? 0.26 : 0.1, bottom: 0.08 } : { top: 0.14, bottom: 0.2 };
      pane.setStretchFactor(height);
      pane.priceScale("right").applyOptions({ scaleMargins });
      const draw = (target) =>
        target.useMediaCoordinateSpace(({ context, mediaSize }) => this.#paint(context, mediaSize, index));
      const views = [{ renderer: () => ({ draw }) }];
      this.#series[index].at(-1).attachPrimitive({ paneViews: () => views });
    });
    this.#chart.subscribeCrosshairMove((pointer) => this.#annotate(pointer));
    this.#chart.subscribeClick((pointer) => pointer.time && this.#content.onpick?.(pointer.time, this.#under(pointer)));
  }

  #add({ kind, colour }, index) {
    const [type, options] = KINDS[kind](this.#theme(colour), this.#theme);
    const autoscaleInfoProvider = (own) => {
      const [range, { includes = [] }] = [own()?.priceRange, this.#panes[index]];
      const all = [...(range ? [range.minValue, range.maxValue] : []), ...(kind === "volume" ? [] : includes)];
      return all.length ? { priceRange: { minValue: Math.min(...all), maxValue: Math.max(...all) } } : null;
    };
    const series = this.#chart.addSeries(type, {
      priceLineVisible: false, lastValueVisible: false, crosshairMarkerVisible: false, autoscaleInfoProvider,
      priceFormat: { type: "custom", formatter: (value) => this.#panes[index].format(value), minMove: 1e-8 }, ...options,
    }, index);
    if (kind === "volume") series.priceScale().applyOptions({ scaleMargins: { top: 0.84, bottom: 0 } });
    return series;
  }

  /** Draw a pane's boxes and marks, and note where they can be pointed at. */
  #paint(context, { width, height }, index) {
    const { series, boxes = [], marks = [] } = this.#panes[index];
    const scale = this.#chart.timeScale();
    const [origin, spacing] = [scale.logicalToCoordinate(0), scale.logicalToCoordinate(1) - scale.logicalToCoordinate(0)];
    const x = (time, shift = 0) => Math.round(8 * (origin + spacing * (indexAt(this.#times, time) + shift))) / 8;
    const y = (price) => Math.round(this.#series[index][0].priceToCoordinate(price));
    const targets = (this.#targets[index] = []);
    context.font = `600 10px ${this.#chart.options().layout.fontFamily}`;
    context.lineWidth = 1.25;
    context.setLineDash([4, 3]);
    let inked;
    const ink = (colour) => colour === inked || (context.fillStyle = context.strokeStyle = this.#theme((inked = colour)));
    for (const item of boxes) {
      const { from = -Infinity, to, colour, alpha = 1, label, isPath } = item;
      const edge = isPath ? 0 : 0.5;
      const [left, right] = [x(from, -edge), x(to ?? Infinity, edge)].map(Math.round);
      if (right < 0 || left > width) continue;
      const [top, bottom] = item.top == null ? [0, height] : [y(item.top), y(item.bottom)];
      ink(colour);
      context.globalAlpha = alpha;
      if (isPath) context.stroke(new Path2D(`M${left} ${top + 0.5}L${right} ${bottom + 0.5}`));
      else context.fillRect(left, top, Math.max(1, right - left), bottom - top || 1.5);
      context.globalAlpha = 1;
      const start = Math.max(left, 0) + 2;
      if (label && right - start > label.length && context.measureText(label).width < right - start) context.fillText(visible(label), start, top - 2);
      if (item.text) targets.push({ item, left, right, top: top - 3, bottom: bottom + 3 });
    }
    const onPoints = series.flatMap((each) => (each.markers || []).map((marker) =>
      ({ ...marker, price: each.points.findLast(({ time, value }) => time <= marker.time && value != null)?.value })));
    const inView = [...marks, ...onPoints].filter(({ time }) => x(time) >= 0 && x(time) <= width);
    const { a: across, d: down } = context.getTransform();
    context.textAlign = "center";
    for (const alike of Map.groupBy(inView, ({ shape, offset }) => shape + offset).values()) {
      const [path, room] = [new Path2D(SHAPES[alike[0].shape]), width / alike.length / 3];
      for (const item of alike) {
        const size = Math.max(1.5, Math.min(room, item.letter ? 10 : item.price == null ? 4.5 : 6));
        const [left, top] = [x(item.time), (item.price == null ? height : y(item.price)) + (item.offset ?? 0)];
        ink(item.colour);
        context.transform(size, 0, 0, size, left, top);
        context.fill(path);
        context.setTransform(across, 0, 0, down, 0, 0);
        if (item.letter && size > 6) {
          ink("card");
          context.fillText(item.letter, left, top + 3.5);
        }
        if (item.text) targets.push({ item, left: left - size, right: left + size, top: top - 7, bottom: top + 7 });
      }
    }
    if (this.#content.cursor != null) {
      const left = Math.round(x(this.#content.cursor, 0.5));
      context.fillStyle = `${this.#theme("card")}90`;
      context.fillRect(left, 0, width - left, height);
      context.fillStyle = this.#theme("past");
      context.fillRect(left, 0, 1, height);
    }
    if (!index) queueMicrotask(() => this.#chart && this.#annotate(this.#drawn.pointer));
  }

  #under({ point, paneIndex }) {
    return point && this.#targets[paneIndex]?.findLast(({ left, right, top, bottom }) =>
      left <= point.x && point.x <= right && top <= point.y && point.y <= bottom)?.item;
  }

  /** Write each pane's values at the pointer, or else at the cursor or the right edge, and say what the pointer is on. */
  #annotate(pointer = {}) {
    this.#drawn.pointer = pointer;
    const [[first, last], moment] = [this.#range(), indexAt(this.#times, this.#content.cursor ?? Infinity)];
    const [index, item] = [pointer.time ? pointer.logical : Math.max(first, Math.min(last, moment)), this.#under(pointer)];
    const reading = ([name, text, colour]) => h("span", name, " ", h("b", { ".style": `--tone: var(--${colour})` }, text));
    this.classList.toggle("pointing", Boolean(item));
    patch(this.#overlay, this.#panes.map((pane, n) => {
      const own = pane.series.flatMap(({ name, colour }, i) => (name == null ? [] : [[
        name, pane.format(this.#series[n][i].dataByIndex(index, charts.MismatchDirection.NearestLeft)?.value), colour,
      ]]));
      return h("div", { ".style": `height: ${this.#chart.panes()[n].getHeight() + 1}px` },
        h("p", pane.title && h("b", pane.title), [...(pane.read?.(this.#times[index]) ?? []), ...own].map(reading)),
        item && n === pointer.paneIndex &&
          h("p.hint", { ".style": `--x: ${pointer.point.x}px; top: ${pointer.point.y + 14}px` }, item.text.call?.() ?? item.text),
      );
    }));
    if (!pointer.time) this.#clearReadings();
  }

  /** Lower each pane's lines until they are below its readings, which take several rows on a narrow screen. */
  #clearReadings() {
    this.#chart.panes().forEach((pane, n) => {
      const scale = pane.priceScale("right");
      const { scaleMargins } = scale.options();
      const covered = (this.#overlay.children[n].firstElementChild.offsetHeight + 2) / pane.getHeight();
      const top = Math.min(covered, MOST_MARGIN);
      if (pane.getHeight() && top > scaleMargins.top) scale.applyOptions({ scaleMargins: { ...scaleMargins, top } });
    });
  }
}

customElements.define("time-chart", TimeChart);
