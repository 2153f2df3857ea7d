<script module lang="ts">
  import type { RunEnergy } from '../../../src/coordinator/features/energy/run-energy.ts';

  export type BySource = RunEnergy['computeWh'];
  export const SOURCES = [
    ['pv', 'sun', 'Solar'],
    ['battery', 'battery', 'Battery'],
    ['grid', 'grid', 'Grid'],
    ['unallocated', 'unallocated', 'Unknown source'],
  ] as const;
</script>

<script lang="ts">
  import { percent, watthours } from '../charts/curves.ts';
  import Icon from './Icon.svelte';

  /** Energy by source as a stacked bar. `small` omits the legend. */
  const { wh, small = false }: { wh: BySource; small?: boolean } = $props();
  const total = $derived(wh.pv + wh.battery + wh.grid + wh.unallocated);
  const parts = $derived(SOURCES.filter(([key]) => wh[key] > 0));
</script>

{#if total > 0}
  <div class={['bar', { small }]} role={small ? 'img' : undefined} aria-label={small ? parts.map(([key, , name]) => `${name} ${watthours(wh[key])}`).join(', ') : undefined}>
    {#each parts as [key, look] (key)}<i class={look} style:flex-grow={wh[key] / total}></i>{/each}
  </div>
  {#if !small}
    <dl>
      {#each parts as [key, look, name] (key)}
        <div>
          <dt class={look}><span><Icon name={look} /></span>{name}</dt>
          <dd data-source={key}>{watthours(wh[key])}</dd>
          <dd class="muted">{percent(wh[key] / total)}</dd>
        </div>
      {/each}
    </dl>
  {/if}
{/if}

<style>
  .bar {
    display: flex;
    gap: 2px;
    height: 44px;
  }
  .bar.small {
    height: 6px;
    gap: 1px;
  }
  i {
    flex: 1 1 0;
    min-width: 2px;
  }
  i.sun {
    background: var(--sun);
  }
  i.battery {
    background: var(--battery);
  }
  i.grid {
    background: var(--grid);
  }
  i.unallocated {
    background: repeating-linear-gradient(45deg, var(--unknown) 0 1.5px, transparent 1.5px 6px), var(--wash);
  }
  dl {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s3) var(--s6);
    margin-top: var(--s4);
  }
  dl div {
    display: grid;
    grid-template-columns: auto auto;
    gap: 0 var(--s2);
    align-items: baseline;
  }
  dt {
    display: flex;
    grid-column: 1 / -1;
    align-items: center;
    gap: var(--s2);
    color: var(--muted);
    font-size: var(--small);
  }
  dt span {
    display: grid;
  }
  dt.sun span {
    color: var(--sun);
  }
  dt.battery span {
    color: var(--battery);
  }
  dd {
    font-size: var(--title);
    font-weight: 500;
  }
  dd.muted {
    font-size: var(--small);
    font-weight: 400;
  }
</style>
