<script lang="ts">
  import type { RunEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
  import { type Quality, qualityOfTotal } from '../../../../src/energy/figure.ts';
  import type { Run } from '../../../../src/report/api/runs.ts';
  import { gramsCO2e, watthours } from '../../charts/curves.ts';
  import Known from '../../design/Known.svelte';

  /** All figures that are kept, each with how it is known. */
  const { run, energy }: { run: Run; energy: RunEnergy } = $props();

  interface Entry {
    readonly name: string;
    readonly value: string | null;
    readonly quality: Quality;
    /** Where it is not known: why. */
    readonly missing?: string;
  }

  const rows = $derived.by<readonly Entry[]>(() => {
    const { qualityWh, parts, marginal, market, embodiedG } = energy;
    const own = qualityOfTotal(energy.qualityWh);
    const millions = run.tokens / 1e6;
    const rate = millions === 0 ? null : (energy.attributionalG + (embodiedG ?? 0)) / millions;
    const costs = energy.cost.filter(({ amount }) => amount !== 0);
    const used = (name: string, wh: number, quality: Quality, missing: string) => ({ name, value: wh === 0 ? null : watthours(wh), quality, missing });
    return [
      used('Read from meters', qualityWh.measured, 'measured', 'no island has one'),
      used('Computed from what is known of machines', qualityWh.modelled, 'modelled', 'nothing was'),
      used('Taken from usual values', qualityWh.assumed, 'assumed', 'nothing was'),
      used('Islands', parts.islandsWh, own, 'none has trained yet'),
      used('Coordinator', parts.coordinatorWh, 'assumed', 'nothing was counted'),
      used('Network', parts.networkWh, 'assumed', 'all of it stays on one machine'),
      {
        name: `Emissions for a million ${run.unit} (SCI)`,
        value: rate === null ? null : `${gramsCO2e(rate)}${embodiedG === null ? ', without making the machines' : ''}`,
        quality: own,
      },
      { name: 'Making the machines, for the time that they trained', value: embodiedG === null ? null : gramsCO2e(embodiedG), quality: 'modelled', missing: 'no owner says what it emitted' },
      { name: 'By contracts for green power', value: market.wh === 0 ? null : gramsCO2e(market.g), quality: 'modelled', missing: 'no owner names one' },
      { name: 'Caused, with the intensity of the next power plant', value: marginal.extraImportWh === 0 ? null : gramsCO2e(marginal.g), quality: 'modelled', missing: 'no island has that signal' },
      { name: 'Cost', value: costs.length === 0 ? null : costs.map(({ amount, currency }) => `${amount.toFixed(amount < 1 ? 4 : 2)} ${currency}`).join(', '), quality: 'modelled', missing: 'no island says what its power costs' },
    ];
  });
</script>

<section>
  <h2>Every figure, and how it is known</h2>
  <table>
    <thead><tr><th scope="col">Figure</th><th scope="col" class="number">Value</th><th scope="col">Known</th></tr></thead>
    <tbody>
      {#each rows as { name, value, quality, missing } (name)}
        <tr>
          <td>{name}</td>
          {#if value === null}
            <td colspan="2" class="muted missing">not known{missing === undefined ? '' : `: ${missing}`}</td>
          {:else}
            <td class="number value">{value}</td><td><Known {quality} /></td>
          {/if}
        </tr>
      {/each}
    </tbody>
  </table>
</section>

<style>
  table {
    max-width: 54rem;
    margin-top: var(--s3);
  }
  .value {
    font-weight: 500;
  }
  td:last-child:not(.missing) {
    width: 7rem;
  }
  .missing {
    text-align: right;
  }
  @media (max-width: 40rem) {
    .number {
      white-space: normal;
    }
  }
</style>
