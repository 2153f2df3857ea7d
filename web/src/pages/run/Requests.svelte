<script lang="ts">
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { ApiError, command, type Problem } from '../../data/api.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';

  /** Join requests from islands without an invitation. */
  const { run, changed }: { run: Run; changed: () => void } = $props();
  let problem = $state<Problem>();

  async function answer(island: string, key: string, letIn: boolean) {
    try {
      await command(run.run, { kind: 'admit', island, key, letIn });
      problem = undefined;
      changed();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

{#if run.joinRequests.length > 0}
  <section aria-label="Join requests">
    <h2>{run.joinRequests.length === 1 ? '1 join request' : `${run.joinRequests.length} join requests`}</h2>
    <ul>
      {#each run.joinRequests as { island, key, address } (key)}
        <li>
          <div><b>{island}</b> <span class="muted small">from {address} · key <code>{key.slice(0, 12)}</code></span></div>
          {#if run.may.includes('admit')}
            <span>
              <button type="button" class="button" onclick={() => answer(island, key, false)}>Reject<span class="hidden-text"> {island}</span></button>
              <button type="button" class="button primary" onclick={() => answer(island, key, true)}>Accept<span class="hidden-text"> {island}</span></button>
            </span>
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
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2);
    padding: var(--s2) 0;
  }
</style>
