<script lang="ts">
  import { geoCircle, geoGraticule, geoNaturalEarth1, geoPath } from 'd3-geo';
  import { feature } from 'topojson-client';
  import type { GeometryCollection, Topology } from 'topojson-specification';
  import world from 'world-atlas/land-110m.json';
  import type { Places } from '../../../src/report/api/islands.ts';
  import { address } from '../data/address.svelte.ts';
  import { live } from '../data/live.svelte.ts';
  import { underTheSun } from '../data/sun.ts';
  import { color, theme } from '../data/theme.svelte.ts';
  import { integer } from './curves.ts';
  import Chart from './Chart.svelte';
  import { momentOf } from './times.ts';

  type Status = Places['status'][number] | 'finished';

  /** Where the islands are, and where it is day and night now. Islands that lie too close become one mark with their number. */
  const { places, run, over, again = false }: { places: Places; run: string; over: boolean; again?: boolean } = $props();
  /** Whoever is gone when a run is over has done his part. */
  const status = $derived<readonly Status[]>(over ? places.status.map(() => 'finished') : places.status);

  interface Mark {
    readonly x: number;
    readonly y: number;
    readonly islands: number[];
  }

  const land = feature(world as unknown as Topology<{ land: GeometryCollection }>, 'land');
  const CELL = 26;
  const NAMED = 14;
  const LOOK: Readonly<Record<Status, { name: string; color: string }>> = {
    training: { name: 'training', color: 'training' },
    joining: { name: 'joining', color: 'ink' },
    away: { name: 'away', color: 'muted' },
    gone: { name: 'gone', color: 'problem' },
    finished: { name: 'finished', color: 'training' },
  };

  let canvas: HTMLCanvasElement;
  let width = $state(0);
  let marks: readonly Mark[] = [];
  let said = $state('');
  const height = $derived(Math.round(width * 0.47));
  const minute = $derived(Math.floor(places.atS / 60));
  /** Simulated homes have days of their own. */
  const isOtherTime = $derived(!over && !again && Math.abs(places.atS - live.nowMs / 1_000) > 3_600);
  const present = $derived([...new Set(status)]);
  const counts = $derived(present.map((one) => `${status.filter((each) => each === one).length} ${LOOK[one].name}`));
  const says = $derived(
    `World map with day and night: ${counts.join(', ') || 'no island says where it is'}${places.elsewhere > 0 ? `; ${places.elsewhere} do not say where they are` : ''}.`,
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
    const scale = Math.max(2, devicePixelRatio);
    canvas.width = width * scale;
    canvas.height = height * scale;
    const context = canvas.getContext('2d')!;
    context.scale(scale, scale);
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
    const [longitude, latitude] = underTheSun(minute * 60_000);
    const night: [number, number] = [longitude + 180, -latitude];
    // Dusk has no edge: the sun sinks by 6° at a time until it is dark.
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

  /** The state that most of them are in. */
  function lookOf({ islands }: Mark): Status {
    const order: readonly Status[] = ['training', 'joining', 'away', 'gone', 'finished'];
    const number = (one: Status) => islands.filter((i) => status[i] === one).length;
    return order.toSorted((a, b) => number(b) - number(a))[0]!;
  }

  function drawMarks(context: CanvasRenderingContext2D) {
    context.textAlign = 'center';
    context.textBaseline = 'middle';
    for (const mark of marks) {
      const look = lookOf(mark);
      const full = LOOK[look].color === 'training';
      const many = mark.islands.length;
      const radius = many === 1 ? 6 : Math.min(CELL / 2, 8 + 1.6 * Math.log2(many));
      context.beginPath();
      context.arc(mark.x, mark.y, radius, 0, 7);
      context.fillStyle = color(full ? 'training' : 'page');
      context.fill();
      context.lineWidth = 2;
      context.strokeStyle = color(full ? 'page' : LOOK[look].color);
      context.stroke();
      context.fillStyle = color(full ? 'page' : 'ink');
      context.font = '600 11px "Hanken Grotesk", sans-serif';
      if (many > 1) context.fillText(many > 999 ? `${Math.round(many / 1000)}k` : String(many), mark.x, mark.y + 0.5);
      else if (look === 'gone') context.fillText('×', mark.x, mark.y);
      if (many === 1 && marks.length <= NAMED) label(context, mark, places.island[mark.islands[0]!]!);
    }
  }

  function label(context: CanvasRenderingContext2D, { x, y }: Mark, name: string) {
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
    said =
      mark === undefined
        ? ''
        : mark.islands.length === 1
          ? `${places.island[mark.islands[0]!]}: ${LOOK[status[mark.islands[0]!]!].name}`
          : `${integer(mark.islands.length)} islands: ${mark.islands.slice(0, 4).map((i) => places.island[i]).join(', ')}${mark.islands.length > 4 ? ' …' : ''}`;
  }

  function open(event: MouseEvent) {
    const mark = nearest(event);
    if (mark?.islands.length === 1)
      address.go(`/runs/${encodeURIComponent(run)}/islands/${encodeURIComponent(places.island[mark.islands[0]!]!)}`);
  }
</script>

<Chart
  title={again ? 'Where it was day, and who trained' : over ? 'Who took part, and where it was day in the end' : 'Where it is day, and who trains'}
  {says}
  keys={[...present.map((one) => ({ ...LOOK[one], shape: 'mark' as const })), { name: 'noon', color: 'sun', shape: 'mark' }]}
  {columns}
>
  <div bind:clientWidth={width} style:height="{height}px">
    <canvas bind:this={canvas} onpointermove={point} onpointerleave={() => (said = '')} onclick={open}></canvas>
  </div>
  <p class="muted small">{said || (isOtherTime ? `In the simulated homes it is ${momentOf(places.atS, 'UTC')} UTC.` : places.elsewhere > 0 ? `${integer(places.elsewhere)} islands do not say where they are.` : '\u00a0')}</p>
</Chart>

<style>
  canvas {
    display: block;
    width: 100%;
    height: 100%;
  }
</style>
