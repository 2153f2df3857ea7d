<script lang="ts">
  import { geoCircle, geoGraticule, geoNaturalEarth1, geoPath } from 'd3-geo';
  import { feature } from 'topojson-client';
  import type { GeometryCollection, Topology } from 'topojson-specification';
  import world from 'world-atlas/land-110m.json';
  import type { Places } from '../../../src/api/schemas/islands.ts';
  import { router } from '../data/router.svelte.ts';
  import { live } from '../data/live.svelte.ts';
  import { subsolarPoint } from '../data/sun.ts';
  import { color, theme } from '../data/theme.svelte.ts';
  import { integer } from './curves.ts';
  import { scaledContext } from './canvas.ts';
  import Chart from './Chart.svelte';
  import { momentOf } from './times.ts';

  type Status = Places['status'][number] | 'finished';

  /** A map of the islands with day and night shading. Nearby islands are clustered into one marker with a count. */
  const { places, run, over, isReplay = false }: { places: Places; run: string; over: boolean; isReplay?: boolean } = $props();
  /** Once the run has ended, all islands are shown as finished. */
  const status = $derived<readonly Status[]>(over ? places.status.map(() => 'finished') : places.status);

  interface Mark {
    readonly x: number;
    readonly y: number;
    readonly islands: number[];
  }

  const land = feature(world as unknown as Topology<{ land: GeometryCollection }>, 'land');
  const CELL = 26;
  const MAX_LABEL_CHARACTERS = 20;
  const NAMED = 14;
  const STYLES: Readonly<Record<Status, { name: string; color: string }>> = {
    training: { name: 'training', color: 'training' },
    joining: { name: 'joining', color: 'ink' },
    away: { name: 'paused', color: 'muted' },
    gone: { name: 'disconnected', color: 'problem' },
    finished: { name: 'finished', color: 'training' },
  };

  let canvas: HTMLCanvasElement;
  let width = $state(0);
  let marks: readonly Mark[] = [];
  let hoverText = $state('');
  const height = $derived(Math.round(width * 0.47));
  const minute = $derived(Math.floor(places.atS / 60));
  /** Simulated homes run on their own clock. */
  const isOtherTime = $derived(!over && !isReplay && Math.abs(places.atS - live.nowMs / 1_000) > 3_600);
  const present = $derived([...new Set(status)]);
  const counts = $derived(present.map((one) => `${status.filter((each) => each === one).length} ${STYLES[one].name}`));
  const description = $derived(
    `World map with day and night: ${counts.join(', ') || 'no island shares its location'}${places.elsewhere > 0 ? `; ${places.elsewhere} without a location` : ''}.`,
  );
  const columns = $derived([
    { name: 'Island', values: places.island },
    { name: 'State', values: status },
    { name: 'Latitude', values: places.latitudeDeg },
    { name: 'Longitude', values: places.longitudeDeg },
  ]);

  $effect(() => {
    void [theme.shown, minute];
    if (width > 0) draw();
  });

  function draw() {
    const context = scaledContext(canvas, width, height);
    const projection = geoNaturalEarth1().fitExtent(
      [
        [2, 2],
        [width - 2, height - 2],
      ],
      { type: 'Sphere' },
    );
    const path = geoPath(projection, context);
    const fill = (shape: Parameters<typeof path>[0], name: string, alpha = 1) => {
      context.globalAlpha = alpha;
      context.fillStyle = color(name);
      context.beginPath();
      path(shape);
      context.fill();
      context.globalAlpha = 1;
    };
    fill({ type: 'Sphere' }, 'wash');
    fill(land, 'land');
    context.strokeStyle = color('page');
    context.lineWidth = 0.6;
    context.beginPath();
    path(geoGraticule().step([30, 30])());
    context.stroke();
    const [longitude, latitude] = subsolarPoint(minute * 60_000);
    const night: [number, number] = [longitude + 180, -latitude];
    // Twilight is shaded in steps of 6° of solar elevation.
    for (const radius of [90, 84, 78]) fill(geoCircle().center(night).radius(radius)(), 'night', theme.shown === 'dark' ? 0.3 : 0.17);
    const noon = projection([longitude, latitude]);
    if (noon !== null) drawSun(context, noon);
    marks = markers(projection);
    drawMarks(context);
  }

  function drawSun(context: CanvasRenderingContext2D, [x, y]: readonly [number, number]) {
    context.fillStyle = color('sun');
    context.globalAlpha = 0.18;
    context.beginPath();
    context.arc(x, y, 15, 0, 7);
    context.fill();
    context.globalAlpha = 1;
    context.beginPath();
    context.arc(x, y, 5.5, 0, 7);
    context.fill();
  }

  function markers(projection: (point: [number, number]) => [number, number] | null): readonly Mark[] {
    const cells = new Map<string, { x: number; y: number; islands: number[] }>();
    for (let i = 0; i < places.island.length; i++) {
      const point = projection([places.longitudeDeg[i]!, places.latitudeDeg[i]!]);
      if (point === null) continue;
      const key = `${Math.floor(point[0] / CELL)} ${Math.floor(point[1] / CELL)}`;
      const cell = cells.get(key) ?? { x: 0, y: 0, islands: [] };
      cell.x += point[0];
      cell.y += point[1];
      cell.islands.push(i);
      cells.set(key, cell);
    }
    return [...cells.values()].map(({ x, y, islands }) => ({ x: x / islands.length, y: y / islands.length, islands }));
  }

  /** The most common status in the cluster. */
  function statusOf({ islands }: Mark): Status {
    const order: readonly Status[] = ['training', 'joining', 'away', 'gone', 'finished'];
    const number = (one: Status) => islands.filter((i) => status[i] === one).length;
    return order.toSorted((a, b) => number(b) - number(a))[0]!;
  }

  function drawMarks(context: CanvasRenderingContext2D) {
    context.textAlign = 'center';
    context.textBaseline = 'middle';
    for (const mark of marks) {
      const shown = statusOf(mark);
      const full = STYLES[shown].color === 'training';
      const many = mark.islands.length;
      const radius = many === 1 ? 6 : Math.min(CELL / 2, 8 + 1.6 * Math.log2(many));
      context.beginPath();
      context.arc(mark.x, mark.y, radius, 0, 7);
      context.fillStyle = color(full ? 'training' : 'page');
      context.fill();
      context.lineWidth = 2;
      context.strokeStyle = color(full ? 'page' : STYLES[shown].color);
      context.stroke();
      context.fillStyle = color(full ? 'page' : 'ink');
      context.font = '600 11px "Hanken Grotesk", sans-serif';
      if (many > 1) context.fillText(many > 999 ? `${Math.round(many / 1000)}k` : String(many), mark.x, mark.y + 0.5);
      else if (shown === 'gone') context.fillText('×', mark.x, mark.y);
      if (many === 1 && marks.length <= NAMED) label(context, mark, places.island[mark.islands[0]!]!);
    }
  }

  function label(context: CanvasRenderingContext2D, { x, y }: Mark, island: string) {
    const name = island.length > MAX_LABEL_CHARACTERS ? `${island.slice(0, MAX_LABEL_CHARACTERS - 1)}…` : island;
    context.font = '600 12px "Hanken Grotesk", sans-serif';
    const half = context.measureText(name).width / 2;
    const at = Math.min(width - half - 2, Math.max(half + 2, x));
    context.lineWidth = 3.5;
    context.lineJoin = 'round';
    context.strokeStyle = color('page');
    context.strokeText(name, at, y + 16);
    context.fillStyle = color('ink');
    context.fillText(name, at, y + 16);
  }

  function nearest(event: MouseEvent): Mark | undefined {
    const box = canvas.getBoundingClientRect();
    const far = ({ x, y }: Mark) => Math.hypot(x - event.clientX + box.left, y - event.clientY + box.top);
    const [first] = marks.toSorted((a, b) => far(a) - far(b));
    return first !== undefined && far(first) < 18 ? first : undefined;
  }

  function point(event: MouseEvent) {
    const mark = nearest(event);
    canvas.style.cursor = mark === undefined ? '' : 'pointer';
    hoverText =
      mark === undefined
        ? ''
        : mark.islands.length === 1
          ? `${places.island[mark.islands[0]!]}: ${STYLES[status[mark.islands[0]!]!].name}`
          : `${integer(mark.islands.length)} islands: ${mark.islands.slice(0, 4).map((i) => places.island[i]).join(', ')}${mark.islands.length > 4 ? ' …' : ''}`;
  }

  function open(event: MouseEvent) {
    const mark = nearest(event);
    if (mark?.islands.length === 1)
      router.go(`/runs/${encodeURIComponent(run)}/islands/${encodeURIComponent(places.island[mark.islands[0]!]!)}`);
  }
</script>

<Chart
  title={isReplay ? 'Islands and daylight: replay' : over ? 'Islands and daylight at the end of the run' : 'Islands and daylight'}
  {description}
  keys={[...present.map((one) => ({ ...STYLES[one], shape: 'mark' as const })), { name: 'noon', color: 'sun', shape: 'mark' }]}
  {columns}
>
  <div bind:clientWidth={width} style:height="{height}px">
    <canvas bind:this={canvas} onpointermove={point} onpointerleave={() => (hoverText = '')} onclick={open}></canvas>
  </div>
  <p class="muted small">{hoverText || (isOtherTime ? `Simulated time: ${momentOf(places.atS, 'UTC')} UTC.` : places.elsewhere > 0 ? `Islands without a location: ${integer(places.elsewhere)}.` : '\u00a0')}</p>
</Chart>

<style>
  div {
    margin-top: var(--s4);
  }
  canvas {
    display: block;
    width: 100%;
    height: 100%;
  }
</style>
