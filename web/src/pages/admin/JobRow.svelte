<script lang="ts">
  import type { HostedJob } from '../../../../src/api/schemas/community.ts';
  import { jobProgressOf } from '../../../../src/api/schemas/progress.ts';
  import { integer } from '../../../../src/util/format.ts';
  import { remove, send } from '../../data/api.ts';
  import { dateOf, upcomingTime } from '../../data/text.ts';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import Message from '../../design/Message.svelte';
  import State from '../../design/State.svelte';
  import { jobPath, reasonOf } from '../job/text.ts';
  import Bar from './Bar.svelte';

  /** A job in one of the operator's lists: whose it is, where it trains or why it waits, and how to end it. */
  const { job, machineNames = [], changed }: { job: HostedJob; machineNames?: readonly string[]; changed: () => Promise<unknown> } = $props();
  const { steps, totalSteps } = $derived(jobProgressOf(job));

  async function end() {
    await (job.endedAtS === null ? send(jobPath(job.id, 'cancel'), {}) : remove(jobPath(job.id)));
    await changed();
  }
</script>

<li>
  <div>
    <a href="/jobs/{job.id}"><b>{job.name}</b></a>
    <p class="meta small muted">
      <State state={job.state} />
      <a href="/admin/people/{job.tenant}">{job.tenantName}</a>
      <span>submitted {dateOf(job.createdAtS)}</span>
      {#if machineNames.length > 0}<span>on {machineNames.join(', ')}</span>{/if}
    </p>
    {#if job.state !== 'succeeded'}<p class="small"><Message text={job.error?.what ?? reasonOf(job)} /></p>{/if}
    {#if job.endedAtS === null && steps > 0 && totalSteps !== null}
      <p class="small muted">Step {integer(steps)} of {integer(totalSteps)}{job.endsAtS === null ? '' : `, expected to end ${upcomingTime(job.endsAtS)}`}</p>
      <Bar used={steps} total={totalSteps} />
    {/if}
  </div>
  {#if job.endedAtS !== null}
    <ConfirmButton name="Delete job" icon="remove" danger question="Delete {job.name}?" consequence="Its model and checkpoints are deleted. This cannot be undone." act={end} />
  {:else if job.state !== 'ending'}
    <ConfirmButton name="Cancel job" icon="stop" danger dismiss="Keep it" question="Cancel {job.name}?" consequence="{job.tenantName} keeps the model trained so far, and can continue the job later." act={end} />
  {/if}
</li>

<style>
  .meta {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s3);
  }
</style>
