<script lang="ts">
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import TaskScores from './TaskScores.svelte';

  /** The final model's metrics and task scores, if it has any. */
  const { run }: { run: Run } = $props();
</script>

{#if run.metrics !== undefined || run.metricsNotice !== undefined}
  {#await import('./ModelMetrics.svelte') then { default: ModelMetrics }}<ModelMetrics metrics={run.metrics} notice={run.metricsNotice} />{/await}
{/if}
{#if run.tasks?.length}<TaskScores scores={run.tasks} />{/if}
