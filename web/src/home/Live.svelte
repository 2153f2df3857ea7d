<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import Icon from '../design/Icon.svelte';
  import Balance from './Balance.svelte';
  import Controls from './Controls.svelte';
  import Flow from './Flow.svelte';
  import Forecast from './Forecast.svelte';
  import History from './History.svelte';
  import Refusal from './Refusal.svelte';
  import Totals from './Totals.svelte';
  import Work from './Work.svelte';

  const { overview, isStale }: { overview: HomeOverview; isStale: boolean } = $props();
  const { activity } = $derived(overview);
  const ICONS = { training: 'training', waiting: 'waiting', paused: 'pause', off: 'stop', idle: 'joining' } as const;
</script>

<div class="status" data-state={isStale ? 'stale' : activity.state}>
  <span class="badge"><Icon name={isStale ? 'gone' : ICONS[activity.state]} size={26} /></span>
  <div>
    <h1 aria-live="polite">{isStale ? 'Not connected' : activity.headline}</h1>
    <p class="muted">{isStale ? 'The figures below are out of date. This page reconnects by itself.' : activity.detail}{overview.isEngineFreed && activity.isStopped && !isStale ? ' The model’s memory is free.' : ''}</p>
  </div>
</div>
{#each overview.warnings as detail, i (i)}<Refusal problem={{ detail }} />{/each}
<div class={['cards', { stale: isStale }]}>
  <Flow flow={overview.flow} hasBattery={overview.hasBattery} isMoving={!isStale} />
  <div class="side">
    <Controls {overview} />
    <Work {overview} />
  </div>
  <Forecast {overview} />
  <Totals {overview} />
  <div class={['side', { wide: overview.account === null }]}><History {overview} /></div>
  {#if overview.account !== null}<Balance account={overview.account} {overview} />{/if}
</div>

<style>
  .status {
    display: flex;
    align-items: start;
    gap: var(--s4);
    padding: var(--s2) 0 var(--s3);
  }
  .status p {
    margin-top: var(--s1);
    font-size: clamp(var(--text), 2.5vw, var(--lead));
  }
  .badge {
    display: grid;
    flex: none;
    place-items: center;
    width: clamp(2.75rem, 8vw, 3.5rem);
    aspect-ratio: 1;
    border-radius: 50%;
    background: var(--line);
  }
  [data-state="training"] .badge {
    background: var(--training);
    color: var(--page);
  }
  .cards,
  .side {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
  }
  .stale {
    filter: grayscale(1);
  }
  @media (min-width: 52rem) {
    .cards {
      grid-template-columns: repeat(2, minmax(0, 1fr));
    }
    .side:has(> :global(:nth-child(2))) {
      grid-template-rows: auto 1fr;
    }
    .wide {
      grid-column: 1 / -1;
    }
  }
</style>
