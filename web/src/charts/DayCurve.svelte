<script lang="ts">
  import type { IslandDetail } from '../../../src/report/api/islands.ts';
  import { wordsOf } from '../design/states.ts';
  import Chart from './Chart.svelte';
  import { watts } from './curves.ts';
  import Lines, { type Line } from './Lines.svelte';
  import { momentOf } from './times.ts';

  /** A home by the quarter hour: what its panels gave, what the house took, and from where training had its power. */
  const { day, timeZone }: { day: IslandDetail['day']; timeZone?: string | undefined } = $props();

  const moment = $derived((atS: number) => momentOf(atS, timeZone));
  const x = $derived(day.map(({ atS }) => atS));
  const stacked = $derived(
    day.map(({ trainingW: { sun, battery, grid } }) => ({ sun: sun + battery + grid, battery: battery + grid, grid })),
  );
  // The highest is drawn first, and the others cover its lower part.
  const lines = $derived<readonly Line[]>([
    { name: 'Panels', values: day.map(({ sunW }) => sunW), color: 'sun', shape: 'glow' },
    { name: 'Training, by sun', values: stacked.map(({ sun }) => sun), color: 'sun', shape: 'area' },
    { name: 'by battery', values: stacked.map(({ battery }) => battery), color: 'battery', shape: 'area' },
    { name: 'by grid', values: stacked.map(({ grid }) => grid), color: 'grid', shape: 'area' },
    { name: 'House', values: day.map(({ houseW }) => houseW), color: 'house' },
    { name: 'Training', values: stacked.map(({ sun }) => sun), color: 'training' },
  ]);
  const battery = $derived(day.map(({ batteryPercent }) => batteryPercent));
  const hasBattery = $derived(battery.some((value) => value !== null));
  let row = $state<number | null>(null);
  const said = $derived.by(() => {
    const quarter = row === null ? undefined : day[row];
    if (quarter === undefined) return 'Point at a time to read why it trained or did not.';
    const flow = quarter.importW > 0 ? `, ${watts(quarter.importW)} from the grid` : quarter.exportW > 0 ? `, ${watts(quarter.exportW)} given to the grid` : '';
    return `${moment(quarter.atS)}: ${wordsOf(quarter.reason)}${flow}`;
  });
  const most = $derived(Math.max(0, ...day.map(({ sunW }) => sunW)));
  const columns = $derived([
    { name: 'Time', values: x, format: moment },
    { name: 'Panels, W', values: day.map(({ sunW }) => Math.round(sunW)) },
    { name: 'House, W', values: day.map(({ houseW }) => Math.round(houseW)) },
    { name: 'Training by sun, W', values: day.map(({ trainingW }) => Math.round(trainingW.sun)) },
    { name: 'by battery, W', values: day.map(({ trainingW }) => Math.round(trainingW.battery)) },
    { name: 'by grid, W', values: day.map(({ trainingW }) => Math.round(trainingW.grid)) },
    { name: 'Battery, %', values: battery },
    { name: 'Grid, g/kWh', values: day.map(({ intensityGPerKWh }) => intensityGPerKWh) },
    { name: 'Why', values: day.map(({ reason }) => reason) },
  ]);
</script>

<Chart title="The home's day" says="Power over the day; the panels gave at most {watts(most)}. The table has every quarter of an hour." keys={lines} {columns}>
  <p class="muted small">{said}</p>
  <Lines {x} {lines} height={280} fromZero steps="until" {timeZone} formatY={watts} group="day" over={(to) => (row = to)} />
  {#if hasBattery}
    <h3 class="small">Battery</h3>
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
