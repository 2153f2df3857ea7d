<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import { watthours } from '../../../src/util/format.ts';
  import { hours, power } from './units.ts';

  /** Today's simulated solar power, with the half hours in which the machine would train. */
  const { overview }: { overview: HomeOverview } = $props();
  const { forecast, atMs, timeZone } = $derived(overview);
  const SLOT_MS = 1_800_000;
  const clock = $derived(new Intl.DateTimeFormat('en-GB', { timeZone, hour: '2-digit', minute: '2-digit' }));
  const slots = $derived(forecast?.slots ?? []);
  const peakW = $derived(Math.max(0, ...slots.map(({ pvW }) => pvW)));
  const area = $derived(`M0 100${slots.map(({ pvW }, i) => `L${i + 0.5} ${100 - (92 * pvW) / (peakW || 1)}`).join('')}L48 100`);
  const nowPercent = $derived(Math.min(100, (100 * (atMs - (slots[0]?.fromMs ?? atMs))) / (48 * SLOT_MS)));
  /** Runs of half hours with training, as the first slot and the one after the last. */
  const windows = $derived.by(() => {
    const found: [number, number][] = [];
    for (const [i, { trains }] of slots.entries()) {
      if (trains === 0) continue;
      if (found.at(-1)?.[1] === i) found.at(-1)![1]++;
      else found.push([i, i + 1]);
    }
    return found;
  });
  const timeAt = (slot: number): string => (slot === 48 ? '24:00' : clock.format(slots[slot]!.fromMs));
  const QUARTER_MS = SLOT_MS / 2;
  const quarterAt = (ms: number): string => clock.format(Math.round(ms / QUARTER_MS) * QUARTER_MS);
  const times = $derived((forecast?.spans ?? []).map(({ fromMs, untilMs }) => `${quarterAt(fromMs)}–${quarterAt(untilMs).replace('00:00', '24:00')}`).join(', '));
</script>

<section class="card" aria-labelledby="forecast-title">
  <div class="spread">
    <h2 id="forecast-title">Today’s forecast</h2>
    {#if forecast !== null}<span class="muted small">simulated</span>{/if}
  </div>
  {#if forecast === null}
    <p class="muted">Your meter decides when this machine trains. To get a forecast, add your panels in Settings.</p>
  {:else}
    <p>
      {#if forecast.whyNot === null}
        <strong>{hours(forecast.trainedHours)} of training</strong> within {times}, using
        {watthours(forecast.energyWh.pv + forecast.energyWh.battery + forecast.energyWh.grid)}.
      {:else}
        <strong>No training expected:</strong> {forecast.whyNot}.
      {/if}
    </p>
    <div class={['chart', { flat: peakW === 0 }]} role="img" aria-label="Solar power peaks at {power(peakW)}. Training: {times || 'none'}.">
      {#if peakW > 0}<svg viewBox="0 0 48 100" preserveAspectRatio="none"><path d={area} /></svg>{/if}
      <div class="lane">
        {#each windows as [from, to] (from)}<i style:left="{from / 0.48}%" style:width="{(to - from) / 0.48}%"></i>{/each}
      </div>
      <div class="now" style:left="{nowPercent}%"><span>now</span></div>
      <div class="axis">{#each [0, 12, 24, 36, 48] as slot (slot)}<span>{timeAt(slot)}</span>{/each}</div>
    </div>
    <p class="legend muted small">
      {#if peakW > 0}<span><i style:background="var(--sun)"></i>Solar, up to {power(peakW)}</span>{/if}
      <span><i style:background="var(--training)"></i>Training</span>
      {#if peakW > 0}<span>Assumes {Math.round(100 * forecast.cloudFactor)} % of clear-sky sun and an average household.</span>{/if}
    </p>
  {/if}
</section>

<style>
  strong {
    font-weight: 600;
  }
  .chart {
    position: relative;
    display: grid;
    gap: var(--s1);
    padding-top: var(--s4);
  }
  .flat {
    padding-top: var(--s5);
  }
  svg {
    width: 100%;
    height: 6.5rem;
  }
  path {
    fill: color-mix(in srgb, var(--sun) 22%, transparent);
    stroke: var(--sun);
    stroke-width: 2;
    stroke-linejoin: round;
    vector-effect: non-scaling-stroke;
  }
  .lane {
    position: relative;
    height: 0.75rem;
    border-radius: 1rem;
    background: var(--inset);
  }
  .lane i {
    position: absolute;
    height: 100%;
    border-radius: 1rem;
    background: var(--training);
  }
  .now {
    position: absolute;
    top: var(--s4);
    bottom: 1.4rem;
    border-left: 1.5px solid var(--ink);
  }
  .now span {
    position: absolute;
    bottom: 100%;
    font-size: 0.75rem;
    white-space: nowrap;
    translate: -50%;
  }
  .axis {
    display: flex;
    justify-content: space-between;
    color: var(--muted);
    font-size: 0.75rem;
  }
  .axis span {
    display: flex;
    justify-content: center;
    width: 0;
    white-space: nowrap;
  }
  .axis span:first-child {
    justify-content: flex-start;
  }
  .axis span:last-child {
    justify-content: flex-end;
  }
  .legend {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s4);
  }
  .legend i {
    display: inline-block;
    width: 0.6rem;
    height: 0.6rem;
    margin-right: var(--s1);
    border-radius: 50%;
  }
</style>
