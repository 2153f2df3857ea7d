<script lang="ts">
  import type { HostedJob } from '../../../../src/api/schemas/community.ts';
  import { Resource } from '../../data/resource.svelte.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import { jobPath } from './text.ts';

  /** The submitted settings, and the ID that programs need. */
  const { job }: { job: HostedJob } = $props();
  const submitted = new Resource<{ readonly file: string }>();
</script>

<details ontoggle={({ currentTarget }) => currentTarget.open && submitted.load(jobPath(job.id, 'file'))}>
  <summary>Settings and ID</summary>
  {#if submitted.data !== undefined}
    <p>The ID for the command line and for OpenAI clients is <code>{job.id}</code>.</p>
    <p>The machines' owners {job.sharesName ? 'see' : 'do not see'} the job's name.</p>
    <pre><code>{submitted.data.file}</code></pre>
  {:else if submitted.problem !== undefined}
    <ErrorAlert problem={submitted.problem} />
  {/if}
</details>

<style>
  summary {
    cursor: pointer;
  }
  p,
  pre {
    margin-top: var(--s3);
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
