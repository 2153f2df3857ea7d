<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import { qualified } from '../../../src/energy/provider/overview/grid-share.ts';
  import type { PeriodTotals } from '../../../src/energy/provider/overview/totals.ts';
  import { count, watthours } from '../../../src/util/format.ts';
  import { gramsCO2e } from '../charts/curves.ts';
  import { credits } from './units.ts';

  /** Today's and this month's energy, merged work and earnings. */
  const { overview }: { overview: HomeOverview } = $props();
  const { today, month, feedIn } = $derived(overview);
  const totalWh = ({ energyWh: wh }: PeriodTotals): number => wh.pv + wh.battery + wh.grid + wh.unallocated;

  const energy = (period: PeriodTotals): readonly [string, string] => [`${period.isMeasured ? '' : '≈ '}${watthours(totalWh(period))}`, ''];
  const cost = ({ gridCost }: PeriodTotals): string =>
    Object.entries(gridCost).map(([currency, amount]) => `${amount.toFixed(2)} ${currency}`).join(' + ') || '0';
  const asleep = ({ sleep }: PeriodTotals): readonly [string, string] => [`${sleep.hours.toFixed(1)} h`, `≈ ${watthours(sleep.energyWh)} instead of ${watthours(sleep.idleWh)}`];
  const forgone = ({ energyWh }: PeriodTotals): readonly [string, string] => [`${((feedIn!.perKWh * energyWh.pv) / 1000).toFixed(2)} ${feedIn!.currency}`, 'if all was exported'];

  const rows = $derived<readonly (readonly [string, (period: PeriodTotals) => readonly [string, string]])[]>([
    ['Energy', energy],
    ['Emissions', ({ emissions, certainty }) => [qualified(gramsCO2e(emissions.gCO2e), certainty), emissions.gCO2e === 0 ? '' : `${emissions.method}, this machine`]],
    ['Merged work', ({ updates, steps }) => [count(updates, 'update'), steps === 0 ? '' : count(steps, 'step')]],
    ['Earnings', ({ earnedMicro }) => (earnedMicro === null ? ['–', 'no market'] : [credits(earnedMicro / 1e6), 'credits paid'])],
    ...(Object.keys(month.gridCost).length === 0 ? [] : [['Grid cost', (period: PeriodTotals) => [qualified(cost(period), period.certainty), ''] as const] as const]),
    ...(month.sleep.hours === 0 ? [] : [['Asleep', asleep] as const]),
    ...(feedIn === null ? [] : [['Feed-in forgone', forgone] as const]),
  ]);
</script>

<section class="card" aria-labelledby="totals-title">
  <table>
    <thead>
      <tr><th scope="col"><h2 id="totals-title">Totals</h2></th><th scope="col">Today</th><th scope="col">This month</th></tr>
    </thead>
    <tbody>
      {#each rows as [name, cellOf] (name)}
        <tr>
          <th scope="row">{name}</th>
          {#each [today, month] as period, i (i)}
            {const [value, note] = $derived(cellOf(period))}
            <td><span class="value" data-figure="{name} {i === 0 ? 'today' : 'this month'}">{value}</span><span class="muted small">{note}</span></td>
          {/each}
        </tr>
      {/each}
    </tbody>
  </table>
  {#if !month.isMeasured}<p class="muted small">≈ estimated from this machine’s power draw in Settings.</p>{/if}
</section>

<style>
  table {
    table-layout: fixed;
  }
  h2 {
    color: var(--ink);
  }
  thead th {
    padding-top: 0;
  }
  th:first-child {
    width: 26%;
  }
  tbody th {
    font-size: var(--text);
    font-weight: 400;
    overflow-wrap: normal;
  }
  tbody th,
  td {
    padding: var(--s3) var(--s2) var(--s3) 0;
  }
  tbody tr:last-child > * {
    padding-bottom: 0;
    border: 0;
  }
  td span {
    display: block;
  }
  .value {
    font-size: clamp(1.0625rem, 3vw, var(--title));
    font-weight: 600;
    line-height: 1.3;
  }
</style>
