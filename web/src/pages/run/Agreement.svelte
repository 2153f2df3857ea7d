<script lang="ts">
  import type { Curve } from '../../../../src/api/schemas/history.ts';
  import Chart from '../../charts/Chart.svelte';
  import { selectXAxis, xAxesOf, pick, rowsWith } from '../../charts/curves.ts';
  import Lines from '../../charts/Lines.svelte';
  import { router } from '../../data/router.svelte.ts';

  /**
   * Cosine similarity of updates. Helps explain why a run lags single-machine training or its outer steps overshoot.
   */
  const { curve }: { curve: Curve } = $props();
  const axis = $derived(xAxesOf(curve)[selectXAxis(curve, router.query.get('against'))]);
  // Only rows with a merge have values; connect those.
  const rows = $derived(rowsWith(axis.values(curve)).filter((row) => curve.agreement[row] !== null));
  const x = $derived(pick(axis.values(curve), rows) as number[]);
  const columnsOf = $derived({ agreement: pick(curve.agreement, rows), correlation: pick(curve.correlation, rows), outerStep: pick(curve.outerStep, rows) });
  const newest = (values: readonly (number | null)[]): number | null => values.findLast((value) => value !== null) ?? null;
  const cosine = (value: number): string => value.toFixed(2);
  const description = $derived.by(() => {
    const [agreement, step] = [newest(columnsOf.agreement), newest(columnsOf.outerStep)];
    const far = step === null ? '' : ` With outer momentum, a merge moves the model ${step.toFixed(1)} times as far as the average update.`;
    return `The mean cosine similarity between an island's update and the average update is ${cosine(agreement ?? 0)} (1: same direction, 0: orthogonal).${far}`;
  });
  const lines = $derived([
    { name: 'Island update vs. average', values: columnsOf.agreement, color: 'training' },
    { name: 'Merge vs. previous merge', values: columnsOf.correlation, color: 'muted', shape: 'faint' as const },
  ]);
  const formatX = $derived((value: number) => axis.format(value, curve));
  const columns = $derived([
    { name: axis.label, values: x, format: formatX },
    { name: 'island update vs. average', values: columnsOf.agreement, format: cosine },
    { name: 'merge vs. previous merge', values: columnsOf.correlation, format: cosine },
    { name: 'effective outer step size', values: columnsOf.outerStep, format: cosine },
  ]);
</script>

{#if rows.length > 1}
  <Chart title="Cosine similarity of updates" {description} keys={lines} {columns}>
    <p class="muted small" aria-hidden="true">{description}</p>
    {#key axis}<Lines {x} {lines} height={190} {formatX} formatY={cosine} group="run" />{/key}
  </Chart>
{/if}
