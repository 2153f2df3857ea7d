<script lang="ts">
  import type { Curve } from '../../../../src/report/api/history.ts';
  import Chart from '../../charts/Chart.svelte';
  import { effortFor, effortsOf, pick, rowsWith } from '../../charts/curves.ts';
  import Lines from '../../charts/Lines.svelte';
  import { address } from '../../data/address.svelte.ts';

  /** Which way updates point: why a run is behind one machine, or its merges go too far. */
  const { curve }: { curve: Curve } = $props();
  const effort = $derived(effortsOf(curve)[effortFor(curve, address.query.get('against'))]);
  // Merges are seldom: their points are joined.
  const rows = $derived(rowsWith(effort.values(curve)).filter((row) => curve.agreement[row] !== null));
  const x = $derived(pick(effort.values(curve), rows) as number[]);
  const columnsOf = $derived({ agreement: pick(curve.agreement, rows), correlation: pick(curve.correlation, rows), outerStep: pick(curve.outerStep, rows) });
  const newest = (values: readonly (number | null)[]): number | null => values.findLast((value) => value !== null) ?? null;
  const cosine = (value: number): string => value.toFixed(2);
  const says = $derived.by(() => {
    const [agreement, step] = [newest(columnsOf.agreement), newest(columnsOf.outerStep)];
    const far = step === null ? '' : ` With its momentum, a merge moves the model ${step.toFixed(1)} times as far as that average.`;
    return `Of an island's update and the average of all, the cosine is ${cosine(agreement ?? 0)}: at 1 all go the same way, at 0 each its own.${far}`;
  });
  const lines = $derived([
    { name: 'Islands, with their average', values: columnsOf.agreement, color: 'training' },
    { name: 'Each merge, with the one before', values: columnsOf.correlation, color: 'muted', shape: 'faint' as const },
  ]);
  const formatX = $derived((value: number) => effort.format(value, curve));
  const columns = $derived([
    { name: effort.label, values: x, format: formatX },
    { name: 'islands with their average', values: columnsOf.agreement, format: cosine },
    { name: 'merge with the one before', values: columnsOf.correlation, format: cosine },
    { name: 'outer step along it', values: columnsOf.outerStep, format: cosine },
  ]);
</script>

{#if rows.length > 1}
  <Chart title="How the islands agree" {says} keys={lines} {columns}>
    <p class="muted small" aria-hidden="true">{says}</p>
    {#key effort}<Lines {x} {lines} height={190} {formatX} formatY={cosine} group="run" />{/key}
  </Chart>
{/if}
