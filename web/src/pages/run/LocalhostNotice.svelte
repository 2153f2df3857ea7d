<script lang="ts">
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import Command from '../../design/Command.svelte';

  /** Explains that other machines cannot use a link to localhost, and how to restart the host. */
  const { run }: { run: Run } = $props();
</script>

{#if run.onlyHere !== null}
  <div>
    <p class="muted">This link works only on this machine, because it names localhost. To invite others, stop the host with Ctrl‑C and restart it with this command, keeping your other options:</p>
    <Command text={run.onlyHere} />
  </div>
{/if}

<style>
  div {
    margin-top: var(--s3);
  }
  p {
    max-width: 42rem;
    margin-bottom: var(--s2);
  }
</style>
