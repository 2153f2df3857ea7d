<script lang="ts">
  import type { EnergyCurve } from '../../../src/api/schemas/history.ts';
  import Chart from '../charts/Chart.svelte';
  import { gramsCO2e, percent, watthours, watts } from '../charts/curves.ts';
  import Lines, { type Line } from '../charts/Lines.svelte';
  import { queryOf, runPath } from '../data/api.ts';
  import { polled, RunPage } from '../data/run-page.svelte.ts';
  import { dateOf } from '../data/text.ts';
  import Command from '../design/Command.svelte';
  import Sources from '../design/Sources.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Emissions from './energy/Emissions.svelte';
  import Ledger from './energy/Ledger.svelte';

  const { run: name }: { run: string } = $props();
  const page = new RunPage(() => name);
  const run = $derived(page.run);
  const curve = polled<EnergyCurve>(page, () => runPath(name, 'energy') + queryOf({ points: 300 }));
  const energy = $derived(run?.energy ?? null);

  const sentence = $derived.by(() => {
    if (energy === null) return 'This run has no energy data.';
    const own = energy.computeWh.pv + energy.computeWh.battery;
    const [over, soFar] = run?.simulation
      ? ['The simulated machines used', 'So far, the simulated machines have used']
      : ['This run used', 'So far, this run has used'];
    const used = `${page.over ? over : soFar} ${watthours(energy.totalWh)}`;
    if (energy.totalWh === 0) return 'This run has not used any energy yet.';
    if (energy.unreportedWh !== undefined) {
      const share = energy.withBooks === 0 ? '' : `, at least ${percent(own / energy.totalWh)} of it from solar panels and batteries`;
      return `${used}${share}. The sources of ${watthours(energy.unreportedWh)} are not reported, and count as grid power.`;
    }
    if (energy.withBooks === 0) return `${used}. No meter measured it, so this is an estimate.`;
    return `${used}, ${percent(own / energy.totalWh)} of it from solar panels and batteries.`;
  });

  const x = $derived(curve.data === undefined ? [] : [curve.data.startS, ...curve.data.atS]);
  const lines = $derived.by<readonly Line[]>(() => {
    const wh = curve.data?.wh;
    if (wh === undefined) return [];
    /** Intervals differ in length, so plot mean power instead of energy. */
    const power = (...parts: readonly (readonly number[])[]) => {
      const watts = parts[0]!.map((_, i) => {
        const seconds = x[i + 1]! - x[i]!;
        return seconds <= 0 ? 0 : (3_600 * parts.reduce((sum, part) => sum + part[i]!, 0)) / seconds;
      });
      return [watts[0] ?? 0, ...watts];
    };
    // Stacked areas with solar at the bottom: the highest sum is drawn first, and the others cover its lower part.
    return [
      { name: 'Unknown source', values: power(wh.sun, wh.battery, wh.grid, wh.unallocated), color: 'unknown', shape: 'area' as const, part: wh.unallocated },
      { name: 'Grid', values: power(wh.sun, wh.battery, wh.grid), color: 'grid', shape: 'area' as const, part: wh.grid },
      { name: 'Battery', values: power(wh.sun, wh.battery), color: 'battery', shape: 'area' as const, part: wh.battery },
      { name: 'Solar', values: power(wh.sun), color: 'sun', shape: 'area' as const, part: wh.sun },
    ].filter(({ part }) => part.some((value) => value > 0));
  });
  const columns = $derived(
    curve.data === undefined
      ? []
      : [
          { name: 'Until', values: curve.data.atS, format: dateOf },
          { name: 'Solar, Wh', values: curve.data.wh.sun, format: watthours },
          { name: 'Battery, Wh', values: curve.data.wh.battery, format: watthours },
          { name: 'Grid, Wh', values: curve.data.wh.grid, format: watthours },
          { name: 'Unknown source, Wh', values: curve.data.wh.unallocated, format: watthours },
          { name: 'Attributional, gCO2e', values: curve.data.attributionalG, format: gramsCO2e },
          { name: 'Counterfactual, gCO2e', values: curve.data.counterfactualG, format: gramsCO2e },
        ],
  );
</script>

{#if run === undefined}
  {#if page.resource.problem !== undefined}<ErrorAlert main problem={page.resource.problem} />{/if}
{:else}
  <Headline text={sentence} />
  {#if energy === null}
    <p>New runs record their energy automatically.</p>
  {:else}
    {#if run.energyBasis !== undefined}<p class="muted">{run.energyBasis}</p>{/if}
    <section aria-label="Energy by source"><Sources wh={energy.computeWh} /></section>
    {#if energy.withBooks === 0}
      <div class="hint">
        <p>To measure a machine's power and its source, connect a meter: Home Assistant, an inverter, a battery or the CPU's energy counter.</p>
        <Command text="heliotrope doctor" />
      </div>
    {/if}
    {#if lines.length > 0 && x.length > 1}
      <Chart title="Power over time, by source" description="{watthours(energy.totalWh)} in total." keys={lines} {columns}>
        <Lines {x} {lines} height={260} fromZero steps="since" formatY={watts} />
      </Chart>
    {/if}
    <Emissions {run} {energy} />
    <Ledger {run} {energy} />
  {/if}
{/if}

<style>
  .hint {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s3) var(--s5);
    padding: var(--s4) 0;
    border-top: 1px solid var(--line);
    border-bottom: 1px solid var(--line);
  }
  .hint p {
    flex: 1 1 24rem;
  }
</style>
