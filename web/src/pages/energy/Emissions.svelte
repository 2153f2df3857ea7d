<script lang="ts">
  import { emissionsOf, METHOD_TEXT } from '../../../../src/energy/accounting/emissions.ts';
  import type { RunEnergy } from '../../../../src/coordinator/features/energy/run-energy.ts';
  import { qualityOfTotal } from '../../../../src/energy/figure.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { emissionsText, gramsCO2e } from '../../charts/curves.ts';
  import QualityBadge from '../../design/QualityBadge.svelte';

  /** The run's emissions figure, and under details the other methods and a grid-only baseline, as bars on one scale. */
  const { run, energy }: { run: Run; energy: RunEnergy } = $props();
  const emissions = $derived(emissionsOf(energy));
  const bars = $derived([
    { name: 'Attributional', detail: 'location-based: each watt-hour at the carbon intensity of its source', g: energy.attributionalG, look: 'ours' },
    { name: 'Counterfactual', detail: 'emissions that would not have occurred without this run', g: energy.counterfactualG, look: 'ours' },
    { name: 'Grid only', detail: 'the same energy bought entirely from the grid, for comparison', g: run.alwaysOnG, look: 'usual' },
  ].flatMap(({ g, ...bar }) => (g === null ? [] : [{ ...bar, g }])));
  const maxG = $derived(Math.max(...bars.map(({ g }) => g), 1e-9));
</script>

<section>
  <h2>Emissions</h2>
  <p><b data-figure="Emissions">{emissionsText(emissions)}</b> <span class="muted small">{METHOD_TEXT[emissions.method]}</span></p>
  <details>
    <summary class="muted small">By other methods</summary>
    <dl>
      {#each bars as { name, detail, g, look } (name)}
        <div>
          <dt><b>{name}</b> <span class="muted small">{detail}</span></dt>
          <dd data-emissions={name}>{gramsCO2e(g)}<QualityBadge quality={name === 'Grid only' ? 'modelled' : qualityOfTotal(energy.qualityWh)} /></dd>
          <dd class="bar {look}" aria-hidden="true" style:width="{(100 * Math.max(0, g)) / maxG}%"></dd>
        </div>
      {/each}
    </dl>
    <p class="muted small">Attributional and counterfactual emissions are alternatives; do not add them. They differ when training uses energy that a home would otherwise have exported or used itself.</p>
  </details>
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
  @media (max-width: 40rem) {
    b {
      display: block;
    }
    dt span {
      display: block;
      line-height: 1.35;
    }
  }
  .usual {
    background: var(--line-strong);
  }
</style>
