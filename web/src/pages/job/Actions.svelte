<script lang="ts">
  import { jobProgressOf, jobStepsOf, plannedStepRatio, progressText } from '../../../../src/api/schemas/progress.ts';
  import type { HostedJob } from '../../../../src/api/schemas/community.ts';
  import { remove, send } from '../../data/api.ts';
  import { router } from '../../data/router.svelte.ts';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import NumberInput from '../../design/NumberInput.svelte';
  import { credits } from '../market/prices.ts';
  import { jobPath } from './text.ts';

  /** Cancels, extends or deletes a job. */
  const { job, changed }: { job: HostedJob; changed: () => Promise<void> } = $props();
  const hasEnded = $derived(job.endedAtS !== null);
  const hasStepsLeft = $derived(job.state !== 'succeeded' && job.status.reason !== 'incomplete');
  let steps = $state<number | null>(null);
  let budget = $state<number | null>(null);
  let days = $state<number | null>(null);

  async function extend() {
    await send(jobPath(job.id, 'extend'), {
      steps: hasEnded && steps ? Math.ceil(steps / plannedStepRatio(jobStepsOf(job))) : undefined,
      budget: budget?.toFixed(6),
      deadlineS: days === null ? undefined : Date.now() / 1_000 + 86_400 * days,
    });
    [steps, budget, days] = [null, null, null];
    await changed();
  }

  const unspent = $derived(job.budgetMicro === null ? '' : ` Its unspent budget of ${credits(Math.max(0, job.budgetMicro - job.spentMicro))} credits is reserved again.`);
</script>

{#snippet limits()}
  {#if hasEnded}<NumberInput label="More steps" min={1} max={1e9} isWhole required={!hasStepsLeft} bind:value={steps} />{/if}
  {#if job.budgetMicro !== null}<NumberInput label="More credits" min={0.000001} bind:value={budget} />{/if}
  <NumberInput label="Deadline in days" min={0.01} max={90} bind:value={days} />
{/snippet}

{#if hasEnded}
  <ConfirmButton
    name={hasStepsLeft ? 'Continue' : 'Train longer'}
    icon="play"
    question="Continue training {job.name}?"
    consequence="The job returns to the queue, and continues from {progressText(jobProgressOf(job))}.{unspent}"
    act={extend}
    children={limits}
  />
  <ConfirmButton
    name="Delete"
    icon="remove"
    danger
    question="Delete {job.name}?"
    consequence="This deletes the model, its checkpoints and the log. It cannot be undone. Uploaded data stay until you delete them under Account."
    act={() => remove(jobPath(job.id)).then(() => router.go('/jobs'))}
  />
{:else if job.state !== 'ending'}
  <ConfirmButton name="Change limits" icon="waiting" question="Change the limits of {job.name}?" consequence="An empty field keeps its limit. The deadline counts from now." act={extend} children={limits} />
  <ConfirmButton
    name="Cancel job"
    icon="stop"
    danger
    dismiss="Keep it"
    question="Cancel {job.name}?"
    consequence="Training stops, and the model so far is kept.{job.budgetMicro === null ? '' : ' Unused credits are refunded.'} You can continue the job later."
    act={() => send(jobPath(job.id, 'cancel'), {}).then(changed)}
  />
{/if}
