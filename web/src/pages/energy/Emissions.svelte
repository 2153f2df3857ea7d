<script lang="ts">
  import type { RunEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
  import { qualityOfTotal } from '../../../../src/energy/figure.ts';
  import type { Run } from '../../../../src/report/api/runs.ts';
  import { gramsCO2e } from '../../charts/curves.ts';
  import Known from '../../design/Known.svelte';

  /** Both ways of counting, and what grid power alone would have emitted: as bars on one scale. */
  const { run, energy }: { run: Run; energy: RunEnergy } = $props();
  const bars = $derived([
    { name: 'By source', detail: 'each watt-hour with the emissions of what made it', g: energy.attributionalG, look: 'ours' },
    { name: 'Caused', detail: 'what would not have been emitted without this run', g: energy.counterfactualG, look: 'ours' },
    { name: 'Grid only', detail: 'the same energy bought entirely from the grid, for comparison', g: run.alwaysOnG, look: 'usual' },
  ]);
  const most = $derived(Math.max(...bars.map(({ g }) => g ?? 0), 1e-9));
</script>

<section>
  <h2>Emissions, in two ways of counting</h2>
  <dl>
    {#each bars as { name, detail, g, look } (name)}
      <div>
        <dt><b>{name}</b> <span class="muted small">{detail}</span></dt>
        <dd data-emissions={name}>{g === null ? 'not known' : gramsCO2e(g)}{#if g !== null}<Known quality={name === 'Grid only' ? 'modelled' : qualityOfTotal(energy.qualityWh)} />{/if}</dd>
        {#if g !== null}<dd class="bar {look}" aria-hidden="true" style:width="{(100 * Math.max(0, g ?? 0)) / most}%"></dd>{/if}
      </div>
    {/each}
  </dl>
  <p class="muted small">The two are never added. The difference is what the run shifted: power that a home would have given away, or taken anyway.</p>
</section>

<style>
  dl {
    margin: var(--s3) 0;
  }
  dl div {
    display: grid;
    grid-template-columns: minmax(0, 1fr) auto;
    gap: var(--s1) var(--s4);
    align-items: baseline;
    padding: var(--s2) 0 var(--s3);
  }
  b {
    margin-right: var(--s2);
    font-weight: 600;
  }
  dd {
    display: flex;
    gap: var(--s3);
    align-items: baseline;
    font-weight: 500;
  }
  .bar {
    grid-column: 1 / -1;
    min-width: 2px;
    height: 12px;
    background: var(--training);
  }
  .usual {
    background: var(--line-strong);
  }
</style>
