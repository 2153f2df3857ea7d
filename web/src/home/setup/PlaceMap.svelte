<script lang="ts">
  import { geoEquirectangular, geoPath } from 'd3-geo';
  import { feature } from 'topojson-client';
  import type { GeometryCollection, Topology } from 'topojson-specification';
  import world from 'world-atlas/land-110m.json';
  import type { Town } from '../../../../src/energy/provider/setup/towns.ts';
  import { get, queryOf } from '../../data/api.ts';
  import { problemOf } from '../home.svelte.ts';

  type Position = Pick<Town, 'latitudeDeg' | 'longitudeDeg'>;

  /** An offline map in degrees. A click picks a position and zooms in. The coordinate fields serve keyboards. */
  const { location, pick }: { location: Position; pick: (position: Position, nearest: Town) => void } = $props();
  const projection = geoEquirectangular().scale(180 / Math.PI).translate([0, 0]);
  const land = geoPath(projection)(feature(world as unknown as Topology<{ land: GeometryCollection }>, 'land'));
  /** The map's height in degrees at each zoom level. */
  const HEIGHTS = [160, 40, 12, 4];
  const isPlaced = $derived(Math.abs(location.latitudeDeg) <= 90 && Math.abs(location.longitudeDeg) <= 180);
  let level = $state(2);
  let [width, height] = $state([1, 1]);
  let towns = $state.raw<readonly Town[]>([]);
  const shownLevel = $derived(isPlaced ? level : 0);
  const center = $derived(shownLevel === 0 ? { latitudeDeg: 8, longitudeDeg: 0 } : location);
  /** Pixels per degree. Zoomed in, longitudes are shortened as they are at that latitude. */
  const scaleY = $derived(height / HEIGHTS[shownLevel]!);
  const scaleX = $derived(shownLevel === 0 ? width / 360 : scaleY * Math.max(0.2, Math.cos((center.latitudeDeg * Math.PI) / 180)));
  const pointOf = ({ latitudeDeg, longitudeDeg }: Position): [number, number] => [
    width / 2 + scaleX * (longitudeDeg - center.longitudeDeg),
    height / 2 - scaleY * (latitudeDeg - center.latitudeDeg),
  ];
  /** The largest towns whose labels do not overlap. */
  const labels = $derived.by(() => {
    const placed: { name: string; x: number; y: number }[] = [];
    for (const town of shownLevel === 0 ? [] : towns) {
      const [x, y] = pointOf(town);
      const isFree = placed.every((other) => Math.abs(other.x - x) > 90 || Math.abs(other.y - y) > 30);
      if (isFree && x > 40 && x < width - 70 && y > 10 && y < height - 25) placed.push({ name: town.label.split(',')[0]!, x, y });
    }
    return placed;
  });

  const around = ({ latitudeDeg, longitudeDeg }: Position, radiusDeg: number) =>
    get<{ nearest: Town; largest: Town[] }>(`/v1/home/towns/around${queryOf({ latitudeDeg, longitudeDeg, radiusDeg })}`);

  $effect(() => {
    if (shownLevel > 0) around(center, HEIGHTS[shownLevel]!).then(({ largest }) => (towns = largest), problemOf);
  });

  export function zoomIn(): void {
    level = 2;
  }

  async function onClick({ clientX, clientY, currentTarget }: MouseEvent & { currentTarget: Element }) {
    const { left, top } = currentTarget.getBoundingClientRect();
    const longitudeDeg = center.longitudeDeg + (clientX - left - width / 2) / scaleX;
    const latitudeDeg = center.latitudeDeg - (clientY - top - height / 2) / scaleY;
    const position = {
      latitudeDeg: Number(Math.max(-90, Math.min(90, latitudeDeg)).toFixed(2)),
      longitudeDeg: Number((((longitudeDeg + 540) % 360) - 180).toFixed(2)),
    };
    const next = Math.min(HEIGHTS.length - 1, shownLevel + 1);
    await around(position, 0).then(({ nearest }) => {
      pick(position, nearest);
      level = next;
    }, problemOf);
  }
</script>

<div class="map" bind:clientWidth={width} bind:clientHeight={height}>
  <!-- svelte-ignore a11y_click_events_have_key_events, a11y_no_noninteractive_element_interactions -->
  <svg role="img" aria-label="Map. Click to place your home." onclick={onClick}>
    <path d={land} transform="translate({pointOf({ latitudeDeg: 0, longitudeDeg: 0 }).join(' ')}) scale({scaleX} {scaleY})" />
    {#each labels as { name, x, y }, i (i)}<circle class="town" cx={x} cy={y} r="2.5" /><text {x} y={y + 19}>{name}</text>{/each}
    {#if isPlaced}
      {const [cx, cy] = $derived(pointOf(location))}
      <circle class="pin" {cx} {cy} r="7" />
    {/if}
  </svg>
  {#if isPlaced}
    <div class="zoom">
      <button type="button" aria-label="Zoom in" disabled={level === HEIGHTS.length - 1} onclick={() => level++}>+</button>
      <button type="button" aria-label="Zoom out" disabled={level === 0} onclick={() => level--}>−</button>
    </div>
  {/if}
</div>

<style>
  .map {
    position: relative;
    overflow: hidden;
    aspect-ratio: 2.1;
    border: 1px solid var(--line);
    border-radius: 12px;
    background: color-mix(in srgb, var(--house) 24%, var(--raised));
  }
  @media (max-width: 33rem) {
    .map {
      aspect-ratio: 1.6;
    }
  }
  svg {
    position: absolute;
    width: 100%;
    height: 100%;
    cursor: crosshair;
  }
  path {
    fill: var(--inset);
    stroke: var(--line-strong);
    stroke-width: 0.5;
    vector-effect: non-scaling-stroke;
  }
  .town {
    fill: var(--muted);
  }
  text {
    fill: var(--ink);
    font-size: 12px;
    text-anchor: middle;
  }
  .pin {
    fill: var(--training);
    stroke: var(--raised);
    stroke-width: 2.5;
  }
  .zoom {
    position: absolute;
    top: var(--s2);
    right: var(--s2);
    display: grid;
    gap: var(--s1);
  }
  button {
    width: 2rem;
    height: 2rem;
    padding: 0;
    border: 1px solid var(--line-strong);
    border-radius: var(--radius);
    background: var(--raised);
    cursor: pointer;
  }
  button:disabled {
    color: var(--line-strong);
  }
</style>
