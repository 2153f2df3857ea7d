<script lang="ts">
  import { isEstimate } from '../../../src/energy/provider/overview/grid-share.ts';
  import type { DayTotals } from '../../../src/energy/provider/overview/totals.ts';
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import { count, watthours } from '../../../src/util/format.ts';
  import { emissionsText } from '../charts/curves.ts';
  import { credits, tenantName } from './units.ts';

  /** The training energy of the last four weeks by source, and earlier runs. */
  const { overview }: { overview: HomeOverview } = $props();
  const { days, history, timeZone } = $derived(overview);
  const SOURCES = [
    ['pv', 'Solar', 'var(--sun)'],
    ['battery', 'Battery', 'var(--battery)'],
    ['grid', 'Grid', 'var(--muted)'],
    ['unallocated', 'Unknown source', 'var(--line)'],
  ] as const;
  const ENDINGS = { finished: 'finished', left: 'left early', failed: 'failed' } as const;
  const FIRST_RUNS = 4;
  let showsAll = $state(false);
  const whOf = ({ energyWh }: DayTotals): number => SOURCES.reduce((sum, [source]) => sum + energyWh[source], 0);
  const maxWh = $derived(Math.max(...days.map(whOf)));
  const totalWh = $derived(days.reduce((sum, day) => sum + whOf(day), 0));
  const dayOf = (atMs: number, zone: string): string => new Date(atMs).toLocaleDateString('en-GB', { timeZone: zone, day: 'numeric', month: 'short' });
</script>

<section class="card" aria-labelledby="history-title">
  <div class="spread">
    <h2 id="history-title">History</h2>
    {#if totalWh > 0}<span class="muted small">{watthours(totalWh)} in four weeks</span>{/if}
  </div>
  {#if totalWh > 0}
    <div>
      <div class="bars" role="img" aria-label="Training energy per day in the last four weeks, up to {watthours(maxWh)}">
        {#each days as day (day.date)}
          <div title="{dayOf(Date.parse(day.date), 'UTC')}: {watthours(whOf(day))}">
            {#each SOURCES as [source, , color] (source)}<i style:height="{(100 * day.energyWh[source]) / maxWh}%" style:background={color}></i>{/each}
          </div>
        {/each}
      </div>
      <div class="spread muted small"><span>{dayOf(Date.parse(days[0]!.date), 'UTC')}</span><span>Today</span></div>
    </div>
    <p class="actions legend muted small">
      {#each SOURCES.filter(([source]) => days.some(({ energyWh }) => energyWh[source] > 0)) as [source, name, color] (source)}
        <span><i style:background={color}></i>{name}</span>
      {/each}
      <span>Up to {watthours(maxWh)} a day</span>
      {#if isEstimate(overview.gridShare.past)}<span>Sources are estimated.{overview.month.certainty === 'lower-bound' ? ' Some bars omit the forecast’s error.' : ''}</span>{/if}
    </p>
  {/if}
  {#if history.length === 0}
    <p class="muted">Runs that this machine has trained for appear here when they end.</p>
  {:else}
    <ul>
      {#each showsAll ? history : history.slice(0, FIRST_RUNS) as run (run.run)}
        <li>
          <div class="spread"><strong>{run.name}</strong><span class="muted small">{dayOf(run.lastMs, timeZone)} · {run.ending === null ? 'interrupted' : run.isJob && run.ending === 'left' ? 'ended' : ENDINGS[run.ending]}</span></div>
          <span class="muted small">
            {run.purpose} for {run.tenant === null || run.isJob ? run.host : tenantName(run.tenant)} · {count(run.steps, 'step')} merged{run.billedMicro === null ? '' : ` · ${credits(run.billedMicro / 1e6)} credits billed`}
            {#if run.emissions}· <span data-figure="Job emissions">{emissionsText(run.emissions)}</span> for the whole job{/if}
          </span>
        </li>
      {/each}
    </ul>
    {#if history.length > FIRST_RUNS && !showsAll}
      <div><button type="button" class="button" onclick={() => (showsAll = true)}>Show {history.length - FIRST_RUNS} more</button></div>
    {/if}
  {/if}
</section>

<style>
  .bars {
    display: flex;
    gap: 2px;
    height: 5rem;
    border-bottom: 1px solid var(--line);
  }
  .bars div {
    display: flex;
    flex: 1;
    flex-direction: column-reverse;
  }
  .legend {
    column-gap: var(--s4);
  }
  .legend i {
    display: inline-block;
    width: 0.7em;
    height: 0.7em;
    margin-right: var(--s1);
    border-radius: 2px;
  }
  ul {
    margin: 0;
    padding: 0;
    list-style: none;
  }
  li {
    padding: var(--s3) 0;
    border-top: 1px solid var(--line);
  }
  li:last-child {
    padding-bottom: 0;
  }
</style>
