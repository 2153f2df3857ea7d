<script lang="ts">
  import { stepScaleOf } from '../../../../src/api/schemas/progress.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { integer } from '../../charts/curves.ts';
  import { ApiError, command, type Problem } from '../../data/api.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';

  /** The islands that the run has suspended, with the reasons. */
  const { run, changed }: { run: Run; changed: () => void } = $props();
  const suspensions = $derived(run.suspensions ?? []);
  let problem = $state<Problem>();

  async function readmit(island: string) {
    try {
      await command(run.run, { kind: 'admit', island, letIn: true });
      problem = undefined;
      changed();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

{#if suspensions.length > 0}
  <section aria-label="Suspended islands">
    <h2>{suspensions.length === 1 ? 'Suspended island' : 'Suspended islands'}</h2>
    <ul>
      {#each suspensions as { island, step, reason } (island)}
        <li>
          <div><b>{island}</b> was suspended at step {integer(stepScaleOf(run)(step))}: {reason}.</div>
          {#if run.may.includes('admit')}
            <button type="button" class="button" onclick={() => readmit(island)}>Readmit<span class="hidden-text"> {island}</span></button>
          {/if}
        </li>
      {/each}
    </ul>
    {#if problem !== undefined}<ErrorAlert {problem} />{/if}
  </section>
{/if}

<style>
  section {
    margin: var(--s5) 0;
    padding: var(--s4) var(--s5);
    border-radius: 10px;
    background: var(--wash);
  }
  li {
    display: flex;
    align-items: center;
    justify-content: space-between;
    gap: var(--s4);
    padding: var(--s2) 0;
  }
  li div {
    min-width: 0;
    overflow-wrap: anywhere;
  }
  button {
    flex: none;
  }
</style>
