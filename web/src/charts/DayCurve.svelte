<script lang="ts">
  import type { IslandDetail } from '../../../src/api/schemas/islands.ts';
  import { reasonText } from '../design/states.ts';
  import Chart from './Chart.svelte';
  import { watts } from './curves.ts';
  import Lines, { type Line } from './Lines.svelte';
  import { momentOf } from './times.ts';

  /** A home's solar output, household load and training power by source, in 15-minute intervals. */
  const { day, timeZone }: { day: IslandDetail['day']; timeZone?: string | undefined } = $props();

  const moment = $derived((atS: number) => momentOf(atS, timeZone));
  const x = $derived(day.map(({ atS }) => atS));
  const stacked = $derived(
    day.map(({ trainingW: { sun, battery, grid } }) => ({ sun: sun + battery + grid, battery: battery + grid, grid })),
  );
  // Stacked areas: the highest sum is drawn first, and the others cover its lower part.
  const lines = $derived<readonly Line[]>([
    { name: 'Solar output', values: day.map(({ sunW }) => sunW), color: 'sun', shape: 'glow' },
    { name: 'Training from solar', values: stacked.map(({ sun }) => sun), color: 'sun', shape: 'area' },
    { name: 'from battery', values: stacked.map(({ battery }) => battery), color: 'battery', shape: 'area' },
    { name: 'from grid', values: stacked.map(({ grid }) => grid), color: 'grid', shape: 'area' },
    { name: 'Household load', values: day.map(({ houseW }) => houseW), color: 'house' },
    { name: 'Training total', values: stacked.map(({ sun }) => sun), color: 'training' },
  ]);
  const battery = $derived(day.map(({ batteryPercent }) => batteryPercent));
  const hasBattery = $derived(battery.some((value) => value !== null));
  let row = $state<number | null>(null);
  const hoverText = $derived.by(() => {
    const quarter = row === null ? undefined : day[row];
    if (quarter === undefined) return 'Hover over the chart to see why the island trained or paused.';
    const flow = quarter.importW > 0 ? `, ${watts(quarter.importW)} from the grid` : quarter.exportW > 0 ? `, ${watts(quarter.exportW)} exported to the grid` : '';
    return `${moment(quarter.atS)}: ${reasonText(quarter.reason)}${flow}`;
  });
  const peakW = $derived(Math.max(0, ...day.map(({ sunW }) => sunW)));
  const columns = $derived([
    { name: 'Time', values: x, format: moment },
    { name: 'Solar output, W', values: day.map(({ sunW }) => Math.round(sunW)) },
    { name: 'Household load, W', values: day.map(({ houseW }) => Math.round(houseW)) },
    { name: 'Training from solar, W', values: day.map(({ trainingW }) => Math.round(trainingW.sun)) },
    { name: 'from battery, W', values: day.map(({ trainingW }) => Math.round(trainingW.battery)) },
    { name: 'from grid, W', values: day.map(({ trainingW }) => Math.round(trainingW.grid)) },
    { name: 'Battery, %', values: battery },
    { name: 'Grid, g/kWh', values: day.map(({ intensityGPerKWh }) => intensityGPerKWh) },
    { name: 'Reason', values: day.map(({ reason }) => reason) },
  ]);
</script>

<Chart title="Home power over time" description="Power over time; solar output peaked at {watts(peakW)}. The table lists every 15-minute interval." keys={lines} {columns}>
  <p class="muted small">{hoverText}</p>
  <Lines {x} {lines} height={280} fromZero steps="until" {timeZone} formatY={watts} group="day" over={(to) => (row = to)} />
  {#if hasBattery}
    <h3 class="small">Battery charge</h3>
    <Lines
      {x}
      lines={[{ name: 'Battery', values: battery, color: 'battery' }]}
      height={110}
      fromZero
      {timeZone}
      formatY={(value) => `${value} %`}
      group="day"
      over={(to) => (row = to)}
    />
  {/if}
</Chart>

<style>
  p {
    min-height: 1.4rem;
  }
  h3 {
    margin-top: var(--s3);
  }
</style>
