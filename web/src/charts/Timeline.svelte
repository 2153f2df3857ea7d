<script lang="ts">
  import type { Timeline } from '../../../src/api/schemas/history.ts';
  import { count } from '../../../src/util/format.ts';
  import { color, theme } from '../data/theme.svelte.ts';
  import { secondsOf } from '../data/text.ts';
  import { scaledContext } from './canvas.ts';
  import Chart from './Chart.svelte';
  import { duration } from './curves.ts';
  import { timeLabels, timeTicks } from './times.ts';

  type Span = Timeline['islands'][number]['spans'][number];

  /** Each island's activity over time, with a tick for each merge. Busier activities have taller bars. */
  const { timeline, title = 'Island activity' }: { timeline: Timeline; title?: string } = $props();

  const [LANE, TOP, BOTTOM] = [30, 26, 24];
  const STYLES = {
    train: { color: 'training', share: 1, name: 'training or validating' },
    exchange: { color: 'ink', share: 0.55, name: 'communicating' },
    wait: { color: 'line-strong', share: 0.3, name: 'waiting' },
    away: { color: 'line-strong', share: 0.1, name: 'paused' },
    gone: { color: 'problem', share: 0.1, name: 'disconnected' },
  } as const;

  let canvas: HTMLCanvasElement;
  let width = $state(0);
  let hoverText = $state('');
  const left = $derived(Math.min(140, Math.max(70, width * 0.14)));
  const height = $derived(TOP + LANE * timeline.islands.length + BOTTOM);
  const spanS = $derived(Math.max(1e-3, timeline.toS - timeline.fromS));
  const xOf = (atS: number): number => left + ((atS - timeline.fromS) / spanS) * (width - left - 4);

  const seen = $derived(new Set(timeline.islands.flatMap(({ spans }) => spans.map(({ activity }) => activity))));
  const keys = $derived([
    ...Object.entries(STYLES).flatMap(([activity, { color: c, name, share }]) =>
      seen.has(activity as Span['activity']) ? [{ name, color: c, shape: share > 0.2 ? ('area' as const) : ('line' as const) }] : [],
    ),
    ...(timeline.merges.length === 0 ? [] : [{ name: 'merge', color: 'ink' }]),
  ]);
  const rows = $derived(timeline.islands.flatMap(({ island, spans }) => spans.map((span) => ({ island, ...span }))));
  const columns = $derived([
    { name: 'Island', values: rows.map(({ island }) => island) },
    { name: 'Activity', values: rows.map(({ activity }) => activity) },
    { name: 'From', values: rows.map(({ fromS }) => fromS), format: secondsOf },
    { name: 'Seconds', values: rows.map(({ fromS, toS }) => Number((toS - fromS).toFixed(3))) },
    { name: 'Reason', values: rows.map(({ reason }) => reason) },
  ]);
  const description = $derived(
    `${count(timeline.islands.length, 'island')} over ${duration(spanS)}, and ${count(timeline.merges.length, 'merge')}. The table lists every interval.`,
  );

  $effect(() => {
    void theme.shown;
    if (width > 0) draw();
  });

  function draw() {
    const context = scaledContext(canvas, width, height);
    context.font = '12px "Hanken Grotesk", sans-serif';
    const [muted, ink, line] = [color('muted'), color('ink'), color('line')];
    const colors = Object.fromEntries(Object.values(STYLES).map((look) => [look.color, color(look.color)]));
    drawHours(context, muted, line);
    context.textBaseline = 'middle';
    for (const [i, { island, spans }] of timeline.islands.entries()) {
      const base = TOP + LANE * (i + 1) - 5;
      context.fillStyle = muted;
      context.fillText(fit(context, island, left - 12), 0, base - 9);
      context.fillStyle = line;
      context.fillRect(left, base, width - left - 4, 1);
      for (const { activity, fromS, toS } of spans) {
        const look = STYLES[activity];
        const [from, to] = [xOf(fromS), xOf(toS)];
        const barHeight = Math.max(2, look.share * (LANE - 11));
        context.fillStyle = colors[look.color]!;
        context.fillRect(from, base - barHeight, Math.max(0.6, to - from), barHeight);
      }
    }
    context.fillStyle = ink;
    for (const { atS } of timeline.merges) context.fillRect(xOf(atS) - 0.5, TOP - 12, 1, 8);
  }

  function drawHours(context: CanvasRenderingContext2D, muted: string, line: string) {
    context.textBaseline = 'alphabetic';
    context.textAlign = 'center';
    const hours = timeTicks(timeline.fromS, timeline.toS, Math.max(3, width / 130));
    const labels = timeLabels(hours);
    for (const [i, atS] of hours.entries()) {
      const x = xOf(atS);
      if (x < left + 24 || x > width - 28) continue;
      context.fillStyle = line;
      context.fillRect(x, TOP, 1, height - TOP - BOTTOM);
      context.fillStyle = muted;
      context.fillText(labels[i]!, x, height - 6);
    }
    context.textAlign = 'left';
  }

  function fit(context: CanvasRenderingContext2D, text: string, maxWidth: number): string {
    if (context.measureText(text).width <= maxWidth) return text;
    let end = text.length;
    while (end > 1 && context.measureText(`${text.slice(0, end)}…`).width > maxWidth) end--;
    return `${text.slice(0, end)}…`;
  }

  function point(event: PointerEvent) {
    const box = canvas.getBoundingClientRect();
    const atS = timeline.fromS + ((event.clientX - box.left - left) / (width - left - 4)) * spanS;
    const lane = timeline.islands[Math.floor((event.clientY - box.top - TOP) / LANE)];
    const span = lane?.spans.find(({ fromS, toS }) => fromS <= atS && atS <= toS);
    if (lane === undefined || span === undefined) hoverText = '';
    else {
      const why = span.reason === null ? '' : `: ${span.reason}`;
      hoverText = `${lane.island} ${STYLES[span.activity].name} for ${duration(span.toS - span.fromS)}, from ${secondsOf(span.fromS)}${why}`;
    }
  }
</script>

<Chart {title} {description} {keys} {columns}>
  <p class="muted small" aria-hidden="true">{hoverText || 'Hover over a bar for details.'}</p>
  <div bind:clientWidth={width} style:height="{height}px">
    <canvas bind:this={canvas} onpointermove={point} onpointerleave={() => (hoverText = '')}></canvas>
  </div>
</Chart>

<style>
  canvas {
    display: block;
    width: 100%;
    height: 100%;
  }
  p {
    min-height: 1.25rem;
  }
</style>
