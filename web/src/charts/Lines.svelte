<script module lang="ts">
  import type { Key } from './export.ts';

  export interface Line {
    readonly name: string;
    readonly values: readonly (number | null)[];
    /** The name of a color in tokens.css. */
    readonly color: string;
    readonly shape?: Key['shape'];
  }
</script>

<script lang="ts">
  import { untrack } from 'svelte';
  import uPlot from 'uplot';
  import 'uplot/dist/uPlot.min.css';
  import { color, theme } from '../data/theme.svelte.ts';
  import { distinctTicks, rangeFromZero, rangeWithin, ticks } from './ticks.ts';
  import { timeLabels, timeTicks } from './times.ts';

  /** A line chart with a shared x axis. `over` receives the hovered row. Charts in the same `group` share a cursor. */
  const {
    x,
    lines,
    height = 260,
    log = false,
    fromZero = false,
    steps,
    formatX,
    formatY,
    timeZone,
    group,
    over,
  }: {
    x: readonly number[];
    lines: readonly Line[];
    height?: number;
    log?: boolean;
    fromZero?: boolean;
    /** Draws a step chart: each value holds since the previous x, or until the next. */
    steps?: 'since' | 'until' | undefined;
    /** Omit when x is Unix time in seconds. */
    formatX?: ((value: number) => string) | undefined;
    formatY: (value: number) => string;
    /** The time zone of the x axis. Defaults to the browser's. */
    timeZone?: string | undefined;
    group?: string;
    over?: (row: number | null) => void;
  } = $props();

  let host: HTMLElement;
  let width = $state(0);
  let plot: uPlot | undefined;

  const RIGHT_PX = 16;
  const FONT = '12px "Hanken Grotesk", sans-serif';
  const shape = $derived(JSON.stringify([lines.map(({ name, color: c, shape: s }) => [name, c, s]), log, fromZero, steps, height]));

  function options(): uPlot.Options {
    const [muted, grid] = [color('muted'), color('line')];
    const axis = { stroke: muted, font: FONT, ticks: { show: false } };
    return {
      width,
      height,
      padding: [12, RIGHT_PX, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        drag: { x: true, y: false, setScale: true },
        points: { size: 8, width: 2 },
        ...(group === undefined ? {} : { sync: { key: group, scales: ['x', null] as [string, null] } }),
      },
      scales: {
        x: { time: false },
        y: {
          distr: log ? 3 : 1,
          range: ({ data: columns, series: [xSeries] }, min, max) => {
            if (min === null || max === null) return [0, 1];
            // uPlot counts only some of the rows with the same x at an edge. The final validation is often such a row.
            const [low, high] = log ? [min, max] : rangeWithin(columns, [xSeries?.min ?? 0, xSeries?.max ?? -1], [min, max]);
            if (log) return [low / 1.04, high * 1.04];
            const room = (high - low || Math.abs(high) || 1) * 0.06;
            if (!fromZero) return [low - room, high + room];
            return rangeFromZero(low, high + room || 1, lines.some(({ shape: s }) => s === 'area' || s === 'glow'));
          },
        },
      },
      axes: [
        {
          ...axis,
          size: 30,
          grid: { show: false },
          border: { show: true, stroke: color('line-strong'), width: 1 },
          splits: (_, __, low, high) => {
            const count = Math.max(3, Math.floor(width / 110));
            return formatX === undefined ? [...timeTicks(low, high, count, timeZone)] : distinctTicks(low, high, count, formatX);
          },
          values: ({ scales }, splits) => {
            const labels = formatX === undefined ? timeLabels(splits, timeZone) : splits.map(formatX);
            const { min = 0, max = 1 } = scales.x!;
            // Omit a label that would be clipped at the right edge.
            return labels.map((label, i) => {
              const roomPx = ((max! - splits[i]!) / (max! - min!)) * width + RIGHT_PX;
              return label !== null && 3.3 * label.length > roomPx ? null : label;
            });
          },
        },
        {
          ...axis,
          size: (_, values) => 14 + 7 * Math.max(2, ...(values ?? []).map((value) => value.length)),
          grid: { stroke: grid, width: 1 },
          splits: (_, __, low, high) => ticks(low, high, Math.max(3, Math.floor(height / 60)), log),
          filter: (_, splits) => splits,
          values: (_, splits) => splits.map(formatY),
        },
      ],
      series: [{}, ...lines.map(seriesOf)],
      hooks: { setCursor: [({ cursor }) => over?.(cursor.idx ?? null)] },
    };
  }

  function seriesOf({ name, color: named, shape: s }: Line): uPlot.Series {
    const ink = color(named);
    return {
      label: name,
      stroke: s === 'area' ? 'transparent' : ink,
      width: s === 'faint' ? 1 : s === 'area' ? 0 : s === 'glow' ? 1.5 : 2,
      alpha: s === 'faint' ? 0.35 : 1,
      spanGaps: true,
      points: { show: s === 'dots', size: 6, fill: ink, stroke: color('page'), width: 1 },
      ...(s === 'area' ? { fill: ink } : {}),
      ...(s === 'glow' ? { fill: ink.replace(/^rgb\((.*)\)$/, 'rgb($1, 0.16)') } : {}),
      ...(s === 'dashed' ? { dash: [5, 4] } : {}),
      ...(steps === undefined ? {} : { paths: uPlot.paths.stepped!({ align: steps === 'since' ? -1 : 1 }) }),
    };
  }

  const data = () => [x, ...lines.map(({ values }) => values)] as unknown as uPlot.AlignedData;

  // A change of style recreates the chart; new data only updates it.
  $effect(() => {
    void [shape, theme.shown, formatX, formatY];
    if (width === 0) return;
    const made = untrack(() => new uPlot(options(), data(), host));
    plot = made;
    return () => {
      made.destroy();
      plot = undefined;
    };
  });
  $effect(() => {
    const next = data();
    if (plot === undefined) return;
    const [all, { min, max }] = [plot.data[0], plot.scales.x!];
    const isZoomed = min != null && max != null && (min > all[0]! || max < all.at(-1)!);
    plot.setData(next);
    if (isZoomed) plot.setScale('x', { min, max });
  });
</script>

<div bind:this={host} bind:clientWidth={width} style:min-height="{height}px" onmouseleave={() => over?.(null)} role="presentation"></div>

<style>
  div {
    overflow: hidden;
  }
  div :global(.u-select) {
    background: color-mix(in oklab, var(--training) 14%, transparent);
  }
  div :global(.u-cursor-x) {
    border-right: 1px solid var(--line-strong);
  }
</style>
