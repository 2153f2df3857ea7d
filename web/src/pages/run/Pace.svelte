<script lang="ts">
  import type { Curve } from '../../../../src/report/api/history.ts';
  import Chart from '../../charts/Chart.svelte';
  import { compact, effortFor, effortsOf, pick, rowsWith, short, smooth, UNITS } from '../../charts/curves.ts';
  import Lines from '../../charts/Lines.svelte';
  import { address } from '../../data/address.svelte.ts';

  /** How fast the run reads, against the same effort as the loss above it. */
  const { curve }: { curve: Curve } = $props();
  const effort = $derived(effortsOf(curve)[effortFor(curve, address.query.get('against'))]);
  const rows = $derived(rowsWith(effort.values(curve)));
  const x = $derived(pick(effort.values(curve), rows) as number[]);
  const values = $derived(pick(curve.tokensPerS, rows));
  const mean = $derived.by(() => {
    const known = values.filter((value) => value !== null);
    return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0) / known.length;
  });
  const lines = $derived([
    { name: 'As measured', values, color: 'training', shape: 'faint' as const },
    { name: 'Smoothed', values: smooth(values, 0.5), color: 'training' },
  ]);
  const formatX = $derived((value: number) => effort.format(value, curve));
  const columns = $derived([
    { name: effort.label, values: x, format: formatX },
    { name: `${curve.unit} a second`, values, format: compact },
  ]);
</script>

<Chart
  title="{UNITS[curve.unit]} a second, all islands"
  says={mean === null ? 'The speed was not measured.' : `${compact(mean)} ${curve.unit} a second on average.`}
  {columns}
>
  {#key effort}<Lines {x} {lines} height={190} fromZero {formatX} formatY={short} group="run" />{/key}
</Chart>
