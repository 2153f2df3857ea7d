<script lang="ts">
  import type { RunQuality } from '../../../../src/api/schemas/quality.ts';
  import type { Run } from '../../../../src/api/schemas/runs.ts';
  import { runPath } from '../../data/api.ts';
  import { polled, type RunPage } from '../../data/run-page.svelte.ts';
  import BeforeAfter from '../job/BeforeAfter.svelte';

  /** The results of a run that has ended. */
  const { name, run, page }: { name: string; run: Run; page: RunPage } = $props();
  // svelte-ignore state_referenced_locally
  const quality = polled<RunQuality>(page, () => runPath(name, 'quality'));
</script>

{#if quality.data?.scores.length}<BeforeAfter quality={quality.data} isFinal savedStep={run.work?.savedStep} isSampleOpen />{/if}
