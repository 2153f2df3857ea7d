<script lang="ts">
  import { qualityOfTotal } from '../../../src/energy/figure.ts';
  import type { IslandDetail } from '../../../src/report/api/islands.ts';
  import type { Timeline as Spans } from '../../../src/report/api/history.ts';
  import { describeLinkQuality } from '../../../src/report/link-text.ts';
  import { bytes, compact, duration, gramsCO2e, integer, watthours } from '../charts/curves.ts';
  import DayCurve from '../charts/DayCurve.svelte';
  import Timeline from '../charts/Timeline.svelte';
  import { command, queryOf, runPath } from '../data/api.ts';
  import { following, RunPage } from '../data/run-page.svelte.ts';
  import { saved } from '../data/saved.ts';
  import { asSentence, clockOf, sentenceOfIsland, speedOf } from '../data/words.ts';
  import Ask from '../design/Ask.svelte';
  import Command from '../design/Command.svelte';
  import Figures from '../design/Figures.svelte';
  import Sources from '../design/Sources.svelte';
  import State from '../design/State.svelte';
  import Sentence from '../design/Sentence.svelte';
  import Trouble from '../design/Trouble.svelte';
  import Forecast from './islands/Forecast.svelte';
  import Mode from './islands/Mode.svelte';

  const { run: name, island: id }: { run: string; island: string } = $props();
  const page = new RunPage(() => name);
  const asked = following<IslandDetail>(page, () => runPath(name, 'islands', id));
  const timeline = following<Spans>(page, () => runPath(name, 'timeline') + queryOf({ island: id, most: 1 }));
  const island = $derived(asked.data);
  const unit = $derived(page.run?.unit ?? 'tokens');

  const figures = $derived.by(() => {
    if (island === undefined) return [];
    const { timeS, energy } = island;
    const speed = speedOf(island);
    const all = timeS.compute + timeS.exchange + timeS.wait + timeS.evaluate;
    const known = energy.totalWh > 0;
    const link = island.link === undefined ? '' : describeLinkQuality(island.link);
    return [
      { name: 'Share of the work', value: `${(100 * island.share).toFixed(1)} %`, note: `${compact(island.tokens)} ${unit} in ${integer(island.step)} steps` },
      { name: 'Speed', value: speed === null ? '–' : compact(speed), note: `${unit} a second${island.tokensPerS === null ? ', on average' : ''}` },
      { name: 'Time computing', value: all === 0 ? '–' : `${Math.round((100 * timeS.compute) / all)} %`, note: all === 0 ? undefined : `waited ${duration(timeS.wait)}` },
      { name: 'Sent', value: bytes(island.sentBytes), note: `received ${bytes(island.receivedBytes)}` },
      ...(link === '' ? [] : [{ name: 'Link', value: link.split(', ')[0]!, note: link.split(', ').slice(1).join(', ') }]),
      { name: 'Energy', value: known ? watthours(energy.totalWh) : '–', note: known ? gramsCO2e(energy.attributionalG) : 'not known', quality: known ? qualityOfTotal(energy.qualityWh) : undefined },
    ];
  });

  const again = () => asked.load(runPath(name, 'islands', id));
  const act = (what: 'pause' | 'resume' | 'drain') => async () => {
    await command(name, { kind: 'island', island: id, what });
    again();
  };
</script>

{#if island === undefined}
  {#if asked.problem !== undefined}<Trouble main problem={asked.problem} />{/if}
{:else}
  <div class="head">
    <State state={island.standing.state} reason={island.standing.reason} />
    <Sentence text={sentenceOfIsland(island)} />
    {#if island.standing.next !== null}
      <p>
        {asSentence(island.standing.next.what)}{#if island.standing.next.atS !== null}{' '}({clockOf(island.standing.next.atS)}){/if}
      </p>
    {/if}
    {#if island.standing.fix !== null}<Command text={island.standing.fix} />{/if}
    {#if island.machine !== null}
      <p class="muted">{island.machine.device.toUpperCase()}, {island.machine.host}, {island.machine.threads} {island.machine.threads === 1 ? 'thread' : 'threads'}{island.machine.relay === undefined ? '' : `, through the relay ${island.machine.relay}`}</p>
    {/if}
    {#if island.may.length > 0}
      <div class="commands">
        {#if island.may.includes('resume')}
          <Ask name="Resume" icon="play" question="Let {id} train again?" consequence="It goes on as its owner's rules allow." act={act('resume')} />
        {/if}
        {#if island.may.includes('pause')}
          <Ask name="Pause" icon="pause" question="Pause {id}?" consequence="It stops after its step, until somebody resumes it. The run goes on without it." act={act('pause')} />
        {/if}
        {#if island.may.includes('drain')}
          <Ask name="Drain" icon="waiting" question="Pause {id} after its next merge?" consequence="It hands in what it has trained, and rests then until somebody resumes it." act={act('drain')} />
        {/if}
      </div>
    {/if}
    {#if island.mode !== null}<Mode run={name} island={id} mode={island.mode} may={island.may.includes('mode')} changed={again} />{/if}
  </div>
  <Figures {figures} />
  <section>
    <h2>Where its energy came from</h2>
    {#if island.energy.totalWh > 0}
      <Sources wh={island.energy.computeWh} />
      {#if island.energy.coveredS === 0}
        <p class="muted">No books of its home are known here: this is computed from its processor time, as if all came from the grid.</p>
      {/if}
    {:else}
      <p class="muted">It has not used any yet, or says nothing of it.</p>
    {/if}
    {#if island.energy.refused !== null}<p><b>Its newest figures are not counted:</b> {island.energy.refused}</p>{/if}
  </section>
  {#if island.day.length > 1}<DayCurve day={island.day} timeZone={island.timeZone} />{/if}
  {#if island.forecast !== null}<Forecast forecast={island.forecast} />{/if}
  {#if timeline.data !== undefined && timeline.data.islands.some((lane) => lane.island === id)}<Timeline title="What it did" timeline={timeline.data} />{/if}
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
