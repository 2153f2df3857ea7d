<script lang="ts">
  import type { Quality } from '../../../src/energy/figure.ts';
  import { simulated } from '../data/simulated.svelte.ts';
  import { QUALITY } from './quality.ts';

  /** A data quality badge: a full disc for measured, half for modelled, empty for assumed or simulated. */
  const { quality }: { quality: Quality } = $props();
  const shown = $derived(simulated.any ? 'simulated' : quality);
</script>

<span class="known" title={shown === 'simulated' ? 'from a simulation, not from a real machine' : QUALITY[shown]}>
  <svg width="10" height="10" viewBox="0 0 10 10" aria-hidden="true">
    <circle cx="5" cy="5" r="4" />
    {#if shown === 'measured'}<circle class="full" cx="5" cy="5" r="4" />{/if}
    {#if shown === 'modelled'}<path class="full" d="M5 1a4 4 0 0 1 0 8z" />{/if}
  </svg>{shown}</span
>

<style>
  .known {
    display: inline-flex;
    align-items: center;
    gap: 0.35em;
    color: var(--muted);
    font-size: var(--small);
    white-space: nowrap;
  }
  circle {
    fill: none;
    stroke: currentColor;
  }
  .full {
    fill: currentColor;
  }
</style>
