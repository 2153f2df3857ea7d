<script lang="ts">
  import type { Run } from '../../../../src/report/api/runs.ts';
  import { address } from '../../data/address.svelte.ts';
  import { command } from '../../data/api.ts';
  import Ask from '../../design/Ask.svelte';

  /** What whoever looks may do with the run now. */
  const { run, changed }: { run: Run; changed: () => void } = $props();

  const act = (kind: 'resume' | 'pause' | 'stop' | 'remove') => async () => {
    await command(run.run, { kind });
    if (kind === 'remove') address.go('/');
    else changed();
  };
</script>

{#if run.may.length > 0}
  <div>
    {#if run.may.includes('resume')}
      <Ask name="Resume" icon="play" question="Resume {run.run}?" consequence="Its islands go on from the last merge." act={act('resume')} />
    {/if}
    {#if run.may.includes('pause')}
      <Ask
        name="Pause"
        icon="pause"
        question="Pause {run.run}?"
        consequence="Islands finish their step and wait. Nothing is lost, and they go on when you resume it."
        act={act('pause')}
      />
    {/if}
    {#if run.may.includes('stop')}
      <Ask
        name="Stop"
        icon="stop"
        danger
        question="Stop {run.run} for good?"
        consequence="It merges what is there, and writes the model, a checkpoint and the report. Its islands leave."
        act={act('stop')}
      />
    {/if}
    {#if run.may.includes('remove')}
      <Ask
        name="Remove"
        icon="remove"
        danger
        question="Delete {run.run}?"
        consequence="Its folder goes, with the model, all checkpoints and its history. Nobody can bring it back."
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
