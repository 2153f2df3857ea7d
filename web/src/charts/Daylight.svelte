<script lang="ts">
  import { live } from '../data/live.svelte.ts';
  import { subsolarPoint } from '../data/sun.ts';

  /** A strip from 180° west to 180° east that shows where it is daytime now. */
  const minute = $derived(Math.floor(live.nowMs / 60_000));
  const noon = $derived(subsolarPoint(minute * 60_000)[0]);
  const STOPS = 36;
  const band = $derived(
    Array.from({ length: STOPS + 1 }, (_, i) => {
      const height = Math.cos(((i * 10 - 180 - noon) * Math.PI) / 180);
      const day = Math.round(100 / (1 + Math.exp(-7 * height)));
      return `color-mix(in oklab, var(--day) ${day}%, var(--night))`;
    }).join(','),
  );
  const where = $derived(`${Math.abs(Math.round(noon))}° ${noon < 0 ? 'west' : 'east'}`);
</script>

<div role="img" aria-label="Daylight by longitude: it is noon at {where}" title="Daylight by longitude: it is noon at {where}" style:background="linear-gradient(90deg, {band})">
  <i style:left="calc({(noon + 180) / 360} * (100% - 10px))"></i>
</div>

<style>
  div {
    position: relative;
    height: 6px;
  }
  i {
    position: absolute;
    top: -2px;
    width: 10px;
    height: 10px;
    border: 2px solid var(--page);
    border-radius: 50%;
    background: var(--sun);
  }
</style>
