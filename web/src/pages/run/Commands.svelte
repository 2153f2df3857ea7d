<script lang="ts">
  import { plannedStepRatio, progressIn } from '../../../../src/api/schemas/progress.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { integer } from '../../../../src/util/format.ts';
  import { session } from '../../data/session.ts';
  import { router } from '../../data/router.svelte.ts';
  import { command } from '../../data/api.ts';
  import { pauseTexts } from '../../data/text.ts';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import NumberInput from '../../design/NumberInput.svelte';

  /** Buttons for the run commands that the current user may issue. */
  const { run, changed }: { run: Run; changed: () => void } = $props();
  let steps = $state<number | null>(null);

  const act = (kind: 'resume' | 'pause' | 'stop' | 'remove') => async () => {
    await command(run.run, { kind });
    if (kind === 'remove') router.go('/');
    else changed();
  };
</script>

{#if run.may.length > 0}
  <div>
    {#if run.may.includes('resume')}
      <ConfirmButton name="Resume" icon="play" question="Resume {run.run}?" consequence="The islands continue from the last merge." act={act('resume')} />
    {/if}
    {#if run.state === 'finished' && run.may.includes('remove') && run.runStep >= run.steps && run.parameters > 0 && !run.simulation && session.data?.maySubmit}
      <ConfirmButton
        name="Train longer"
        icon="play"
        question="Train {run.run} longer?"
        consequence="The run continues from step {integer(progressIn(run).steps)}, and replaces its model. Islands that this host started restart by themselves. Others must join, or be rented, again."
        act={() => command(run.run, { kind: 'resume', steps: Math.ceil(steps! / plannedStepRatio(run)) }).then(changed)}
      >
        <NumberInput label="More steps" min={1} max={1e9} isWhole required bind:value={steps} />
      </ConfirmButton>
    {/if}
    {#if run.may.includes('pause')}
      <ConfirmButton {...pauseTexts(run)} icon="pause" act={act('pause')} />
    {/if}
    {#if run.may.includes('stop')}
      <ConfirmButton
        name="Stop"
        icon="stop"
        danger
        question="Stop {run.run}?"
        consequence="The run merges pending updates and saves the model, a checkpoint and the report. The islands disconnect. You can resume the run later."
        act={act('stop')}
      />
    {/if}
    {#if run.may.includes('remove')}
      <ConfirmButton
        name="Delete"
        icon="remove"
        danger
        question="Delete {run.run}?"
        consequence="This deletes the run folder, including the model, all checkpoints and the history. It cannot be undone."
        act={act('remove')}
      />
    {/if}
  </div>
{/if}

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s2);
  }
</style>
