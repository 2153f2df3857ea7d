<script lang="ts">
  import { emissionsOf } from '../../../../src/energy/accounting/emissions.ts';
  import type { RunEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
  import { type Quality, qualityOfTotal } from '../../../../src/energy/figure.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { gramsCO2e, watthours } from '../../charts/curves.ts';
  import QualityBadge from '../../design/QualityBadge.svelte';

  /** All recorded energy and emissions values, each with its data quality. */
  const { run, energy }: { run: Run; energy: RunEnergy } = $props();

  interface Entry {
    readonly name: string;
    readonly value: string | null;
    readonly quality: Quality;
    /** Why the value is unavailable. */
    readonly missing?: string;
  }

  const rows = $derived.by<readonly Entry[]>(() => {
    const { qualityWh, parts, marginal, market, embodiedG } = energy;
    const noun = run.isSingleMachine ? 'machine' : 'island';
    const own = qualityOfTotal(energy.qualityWh);
    const millions = run.tokens / 1e6;
    const rate = millions === 0 ? null : (emissionsOf(energy).gCO2e + (embodiedG ?? 0)) / millions;
    const costs = energy.cost.filter(({ amount }) => amount !== 0);
    const used = (name: string, wh: number, quality: Quality, missing: string) => ({ name, value: wh === 0 ? null : watthours(wh), quality, missing });
    return [
      used('Metered energy', qualityWh.measured, 'measured', `no ${noun} has a meter`),
      used('Energy from hardware power models', qualityWh.modelled, 'modelled', 'none recorded'),
      used('Energy from typical default values', qualityWh.assumed, 'assumed', 'none recorded'),
      used(run.isSingleMachine ? 'Energy used by training' : 'Energy used by islands', parts.islandsWh, own, `no ${noun} has trained yet`),
      used(run.isSingleMachine ? 'Energy used to prepare and save the run' : 'Energy used by the coordinator', parts.coordinatorWh, 'assumed', 'none recorded'),
      used('Energy used by the network', parts.networkWh, 'assumed', 'the run stayed on one machine'),
      {
        name: `Emissions per million ${run.unit} (Software Carbon Intensity)`,
        value: rate === null ? null : `${gramsCO2e(rate)}${embodiedG === null ? ', excluding embodied emissions' : ''}`,
        quality: own,
      },
      { name: 'Embodied emissions, prorated by training time', value: embodiedG === null ? null : gramsCO2e(embodiedG), quality: 'modelled', missing: `no ${noun} reports embodied emissions` },
      { name: 'Market-based emissions (electricity contracts)', value: market.wh === 0 ? null : gramsCO2e(market.g), quality: 'modelled', missing: `no ${noun} reports a contract` },
      { name: 'Marginal emissions of extra import and lost export alone', value: marginal.extraImportWh === 0 && marginal.lostExportG === 0 ? null : gramsCO2e(marginal.g + marginal.lostExportG), quality: 'modelled', missing: `no ${noun} reports a marginal carbon intensity` },
      { name: 'Electricity cost', value: costs.length === 0 ? null : costs.map(({ amount, currency }) => `${amount.toFixed(amount < 1 ? 4 : 2)} ${currency}`).join(', '), quality: 'modelled', missing: `no ${noun} reports an electricity price` },
    ];
  });
  const unknown = $derived(rows.filter(({ value }) => value === null));
</script>

<section>
  <h2>Energy and emissions in detail</h2>
  <table>
    <thead><tr><th scope="col">Quantity</th><th scope="col" class="number">Value</th><th scope="col">Data quality</th></tr></thead>
    <tbody>
      {#each rows as { name, value, quality } (name)}
        {#if value !== null}<tr><td>{name}</td><td class="number value">{value}</td><td><QualityBadge {quality} /></td></tr>{/if}
      {/each}
    </tbody>
  </table>
  {#if unknown.length > 0}
    <details class="muted small">
      <summary>{unknown.length === 1 ? 'One quantity is' : `${unknown.length} quantities are`} not available</summary>
      <ul>{#each unknown as { name, missing } (name)}<li>{name}{missing === undefined ? '' : `: ${missing}`}</li>{/each}</ul>
    </details>
  {/if}
</section>

<style>
  table {
    margin-top: var(--s3);
  }
  .value {
    font-weight: 500;
  }
  td:last-child {
    width: 7rem;
  }
  summary {
    padding: var(--s3) 0 var(--s1);
    cursor: pointer;
  }
  li {
    padding: var(--s1) 0;
  }
  @media (max-width: 40rem) {
    .number {
      white-space: normal;
    }
  }
</style>
