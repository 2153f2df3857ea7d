<script lang="ts">
  import type { Run } from '../../../../src/report/api/runs.ts';
  import Command from '../../design/Command.svelte';

  /** Why an invitation is of no use to others, and how it becomes one for them. */
  const { run }: { run: Run } = $props();
</script>

{#if run.onlyHere !== null}
  <div>
    <p class="muted">Only this machine can use it: the host of this run listens to no other. To invite others, end it with Ctrl‑C, and start it again like this, with its other options:</p>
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
