<script lang="ts">
  import type { IslandDetail } from '../../../../src/api/schemas/islands.ts';
  import Chart from '../../charts/Chart.svelte';
  import { percent, watthours } from '../../charts/curves.ts';
  import Lines from '../../charts/Lines.svelte';
  import { dateOf } from '../../data/text.ts';

  /** The solar energy that the home expects to have for training, and the grid energy that the run plans to add. */
  const { forecast }: { forecast: NonNullable<IslandDetail['forecast']> } = $props();
  const x = $derived(forecast.sunWh.map((_, i) => forecast.startS + 3_600 * i));
  const total = $derived(forecast.sunWh.reduce((sum, wh) => sum + wh, 0));
  const gridWh = $derived(forecast.gridWh.reduce((sum, wh) => sum + wh, 0));
  const lines = $derived([
    { name: 'Solar and grid', values: forecast.sunWh.map((wh, i) => wh + (forecast.gridWh[i] ?? 0)), color: 'grid', shape: 'area' as const },
    { name: 'Solar', values: forecast.sunWh, color: 'sun', shape: 'area' as const },
  ]);
  const columns = $derived([
    { name: 'Hour', values: x, format: dateOf },
    { name: 'Solar, Wh', values: forecast.sunWh },
    { name: 'Grid, Wh', values: forecast.gridWh },
  ]);
</script>

<Chart title="Energy forecast for training" description="{watthours(total)} of solar energy expected over {x.length} hours." keys={lines} {columns}>
  <Lines {x} {lines} height={180} fromZero steps="until" formatY={watthours} />
</Chart>
{#if total + gridWh > 0}<p class="muted">Expected from the grid: {percent(gridWh / (total + gridWh))} of the training energy.</p>{/if}
