<script lang="ts">
  import { progressFraction, progressIn, progressText } from '../../../../src/api/schemas/progress.ts';
  import type { DownloadFormat } from '../../../../src/api/schemas/inference.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { tenantOfRun } from '../../../../src/host/auth/visitor.ts';
  import { shownRunState } from '../../../../src/coordinator/report/state-text.ts';
  import { asSentence, dateOf, upcomingTime, utcOf } from '../../data/text.ts';
  import Fix from '../../design/Fix.svelte';
  import Headline from '../../design/Headline.svelte';
  import State from '../../design/State.svelte';
  import Message from '../../design/Message.svelte';
  import { isOver } from '../../design/states.ts';
  import Commands from './Commands.svelte';
  import Downloads from './Downloads.svelte';
  import Invite from './Invite.svelte';
  import Requests from './Requests.svelte';
  import Suspensions from './Suspensions.svelte';

  /** The run's status, progress, downloads and available commands. */
  const { run, formats, canTry, changed }: { run: Run; formats: readonly DownloadFormat[]; canTry: boolean; changed: () => void } = $props();
  const over = $derived(isOver(run.state));
  const progress = $derived(progressIn(run));
  /** A job's run is stopped on purpose, as by its sweep or its budget, and only the job knows why. */
  const isStoppedJob = $derived(run.state === 'interrupted' && tenantOfRun(run.run) !== undefined);
  const shownState = $derived(isStoppedJob ? 'stopped' : shownRunState(run.state, run.islands.training));
  const next = $derived(shownState === run.state ? run.standing.next?.what : undefined);
  /** A longer reason is shown below the headline. */
  const MAX_HEADLINE_REASON = 120;
  const headline = $derived((next?.length ?? 0) > MAX_HEADLINE_REASON ? run.sentence.replace(`: ${next}`, '').replace(` ${next}`, '') : run.sentence);
  const canInvite = $derived(run.may.length > 0 && (run.invitation !== null || run.may.includes('invite')));
  const suggestsInvite = $derived(canInvite && /\binvite \S+$/.test(run.standing.fix ?? ''));
</script>

<div class="head">
  <div class="line">
    <State state={shownState} reason={over || shownState !== run.state ? undefined : run.standing.reason} />
    {#if run.startedAtS !== null}<time class="muted small" title={utcOf(run.startedAtS)}>started {dateOf(run.startedAtS)}</time>{/if}
    {#if run.state === 'finished' && next !== undefined}<span class="muted small"><Message text={next} /></span>{/if}
  </div>
  <Headline text={headline} />
  {#if over && run.comparison !== undefined}<p>{run.comparison}</p>{/if}
  {#if !over}
    {#if progress.totalSteps !== null}
      <div class="progress" role="progressbar" aria-label="Steps" aria-valuemin="0" aria-valuemax={progress.totalSteps} aria-valuenow={progress.steps}>
        <i style:width="{100 * progressFraction(progress)!}%"></i>
      </div>
    {/if}
    <p class="muted small">
      {asSentence(progressText(progress)).replace(/\.$/, '')}{#if run.endsAtS !== null}, ends at about <time title={utcOf(run.endsAtS)}>{upcomingTime(run.endsAtS)}</time>{/if}
    </p>
  {/if}
  {#if run.state !== 'finished' && next !== undefined && !headline.includes(next)}<p><Message text={asSentence(next)} /></p>{/if}
  <!-- Try it and Invite replace the suggested commands that do the same. -->
  {#if isStoppedJob}<p><a href="/jobs/{run.run}">The job's page</a> says why, and how to continue.</p>
  {:else if run.standing.fix !== null && !(run.state === 'finished' && canTry) && !suggestsInvite}<Fix text={run.standing.fix} />{/if}
  {#if formats.length > 0}<Downloads run={run.run} title={run.title} {formats} />{/if}
  {#if run.may.length > 0}
    <div class="buttons"><Commands {run} {changed} />{#if !over}<Invite {run} isNeeded={suggestsInvite && run.state === 'gathering'} />{/if}</div>
  {/if}
  <Requests {run} {changed} />
  <Suspensions {run} {changed} />
</div>

<style>
  .head {
    display: grid;
    justify-items: start;
    gap: var(--s3);
  }
  .line {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s1) var(--s4);
  }
  .buttons {
    display: flex;
    flex-wrap: wrap;
    align-items: start;
    gap: var(--s2);
  }
  .progress {
    width: 100%;
    height: 4px;
    background: var(--line);
  }
  .progress i {
    display: block;
    height: 100%;
    background: var(--training);
    transition: width 0.8s linear;
  }
</style>
