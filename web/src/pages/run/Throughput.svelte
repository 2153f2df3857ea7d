<script lang="ts">
  import type { Curve } from '../../../../src/api/schemas/history.ts';
  import Chart from '../../charts/Chart.svelte';
  import { compact, selectXAxis, xAxesOf, pick, plottedRows, short, smooth } from '../../charts/curves.ts';
  import Lines from '../../charts/Lines.svelte';
  import { router } from '../../data/router.svelte.ts';

  /** The run's throughput, on the same x axis as the loss chart. */
  const { curve }: { curve: Curve } = $props();
  const axis = $derived(xAxesOf(curve)[selectXAxis(curve, router.query.get('against'))]);
  const rows = $derived(plottedRows(curve, axis.values(curve)));
  const x = $derived(pick(axis.values(curve), rows) as number[]);
  const values = $derived(pick(curve.tokensPerS, rows));
  const mean = $derived.by(() => {
    // All rows are equally long, unlike those that are plotted.
    const known = curve.tokensPerS.filter((value) => value !== null);
    return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0) / known.length;
  });
  const lines = $derived([
    { name: 'Raw', values, color: 'training', shape: 'faint' as const },
    { name: 'Smoothed', values: smooth(values, 0.5), color: 'training' },
  ]);
  const formatX = $derived((value: number) => axis.format(value, curve));
  const columns = $derived([
    { name: axis.label, values: x, format: formatX },
    { name: `${curve.unit} per second`, values, format: compact },
  ]);
</script>

<Chart
  title="Total throughput, {curve.unit}/s"
  description={mean === null ? 'Throughput was not measured.' : `${compact(mean)} ${curve.unit} per second on average.`}
  {columns}
>
  {#key axis}<Lines {x} {lines} height={190} fromZero {formatX} formatY={short} group="run" />{/key}
</Chart>
