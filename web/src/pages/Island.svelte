<script lang="ts">
  import { contributionOf } from '../../../src/api/schemas/progress.ts';
  import { emissionsOf } from '../../../src/energy/accounting/emissions.ts';
  import { qualityOfTotal } from '../../../src/energy/figure.ts';
  import type { IslandDetail } from '../../../src/api/schemas/islands.ts';
  import type { Timeline as Spans } from '../../../src/api/schemas/history.ts';
  import { describeLinkQuality } from '../../../src/coordinator/report/link-text.ts';
  import { bytes, compact, duration, emissionsText, integer, watthours } from '../charts/curves.ts';
  import DayCurve from '../charts/DayCurve.svelte';
  import Timeline from '../charts/Timeline.svelte';
  import { command, queryOf, runPath } from '../data/api.ts';
  import { polled, RunPage } from '../data/run-page.svelte.ts';
  import { saved } from '../data/saved.ts';
  import { shareText } from '../data/share.ts';
  import { asSentence, clockOf, describeIsland, machineText, throughputOf } from '../data/text.ts';
  import ConfirmButton from '../design/ConfirmButton.svelte';
  import Command from '../design/Command.svelte';
  import Figures from '../design/Figures.svelte';
  import Sources from '../design/Sources.svelte';
  import State from '../design/State.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Forecast from './islands/Forecast.svelte';
  import Mode from './islands/Mode.svelte';

  const { run: name, island: id }: { run: string; island: string } = $props();
  const page = new RunPage(() => name);
  const asked = polled<IslandDetail>(page, () => runPath(name, 'islands', id));
  const timeline = polled<Spans>(page, () => runPath(name, 'timeline') + queryOf({ island: id, most: 1 }));
  const island = $derived(asked.data);
  const unit = $derived(page.run?.unit ?? 'tokens');

  const figures = $derived.by(() => {
    if (island === undefined) return [];
    const { timeS, energy } = island;
    const speed = throughputOf(island);
    const own = contributionOf(island);
    const all = timeS.compute + timeS.exchange + timeS.wait + timeS.evaluate;
    const link = island.link === undefined ? '' : describeLinkQuality(island.link);
    return [
      { name: 'Share of the work', value: shareText(own.share), note: `${compact(own.tokens)} ${unit} in ${integer(own.steps)} steps` },
      { name: 'Throughput', value: speed === null ? '–' : compact(speed), note: `${unit} per second${island.tokensPerS === null ? ', on average' : ''}` },
      { name: 'Compute utilization', value: all === 0 ? '–' : `${Math.round((100 * timeS.compute) / all)} %`, note: all === 0 ? undefined : `waited ${duration(timeS.wait)}` },
      { name: 'Sent', value: bytes(island.sentBytes), note: `received ${bytes(island.receivedBytes)}` },
      ...(link === '' ? [] : [{ name: 'Network link', value: link.split(', ')[0]!, note: link.split(', ').slice(1).join(', ') }]),
      { name: 'Energy', value: energy.totalWh > 0 ? watthours(energy.totalWh) : '–', note: emissionsText(emissionsOf(energy)), quality: qualityOfTotal(energy.qualityWh) },
    ].filter(({ value }) => value !== '–');
  });

  const refresh = () => asked.load(runPath(name, 'islands', id));
  const act = (what: 'pause' | 'resume' | 'drain') => async () => {
    await command(name, { kind: 'island', island: id, what });
    refresh();
  };
</script>

{#if island === undefined}
  {#if asked.problem !== undefined}<ErrorAlert main problem={asked.problem} />{/if}
{:else}
  <div class="head">
    <State state={island.standing.state} reason={island.standing.reason} />
    <Headline text={describeIsland(island)} />
    {#if island.standing.next !== null && island.standing.state !== 'finished'}
      <p>
        {asSentence(island.standing.next.what)}{#if island.standing.next.atS !== null}{' '}({clockOf(island.standing.next.atS)}){/if}
      </p>
    {/if}
    {#if island.standing.fix !== null}<Command text={island.standing.fix} />{/if}
    {#if island.machine !== null}
      <p class="muted">{machineText(island.machine)}, {island.machine.threads} {island.machine.threads === 1 ? 'thread' : 'threads'}</p>
    {/if}
    {#if island.may.length > 0}
      <div class="commands">
        {#if island.may.includes('resume')}
          <ConfirmButton name="Resume" icon="play" question="Resume {id}?" consequence="The island resumes training when its energy policy allows it." act={act('resume')} />
        {/if}
        {#if island.may.includes('pause')}
          <ConfirmButton name="Pause" icon="pause" question="Pause {id}?" consequence="The island finishes its current step and pauses until it is resumed. The run continues without it." act={act('pause')} />
        {/if}
        {#if island.may.includes('drain')}
          <ConfirmButton name="Drain" icon="waiting" question="Pause {id} after its next merge?" consequence="The island uploads its update, then pauses until it is resumed." act={act('drain')} />
        {/if}
      </div>
    {/if}
    {#if island.mode !== null}<Mode run={name} island={id} mode={island.mode} energy={island.energy} may={island.may.includes('mode')} changed={refresh} />{/if}
  </div>
  <Figures {figures} />
  <section>
    <h2>Energy by source</h2>
    {#if island.energy.totalWh > 0}
      <Sources wh={island.energy.computeWh} />
      {#if island.energy.coveredS === 0}
        <p class="muted">This island has reported no energy log. Its energy is estimated from CPU time and attributed to the grid.</p>
      {/if}
    {:else}
      <p class="muted">This island has not reported any energy use.</p>
    {/if}
    {#if island.energy.refused !== null}<p><b>The latest energy report was rejected:</b> {island.energy.refused}</p>{/if}
  </section>
  {#if island.day.length > 1}<DayCurve day={island.day} timeZone={island.timeZone} />{/if}
  {#if island.forecast !== null}<Forecast forecast={island.forecast} />{/if}
  {#if timeline.data !== undefined && timeline.data.islands.some((lane) => lane.island === id)}<Timeline title="Activity" timeline={timeline.data} />{/if}
  {#if saved === undefined}
    <p><a href="/runs/{encodeURIComponent(name)}/events?island={encodeURIComponent(id)}">All events of {id}</a></p>
  {/if}
{/if}

<style>
  .head {
    display: grid;
    justify-items: start;
    gap: var(--s3);
  }
  .commands {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2);
  }
  h2 {
    margin-bottom: var(--s3);
  }
  section p {
    margin-top: var(--s3);
  }
</style>
