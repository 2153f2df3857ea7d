<script lang="ts">
  import type { QueueEntry } from '../../../../src/api/schemas/administration.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import JobRow from './JobRow.svelte';

  /** The unfinished jobs of all tenants. */
  const queue = new Resource<readonly QueueEntry[]>();
  const refresh = () => queue.load('/v1/operator/queue');
  poll(refresh);

  const sectionOf = ({ isStuck, state }: QueueEntry): string => (isStuck ? 'Stuck' : state === 'running' || state === 'ending' ? 'Training' : 'Waiting');
</script>

<div class="admin-head"><h1>Queue</h1><a class="button" href="/jobs">All jobs</a></div>
{#if queue.problem !== undefined}<ErrorAlert problem={queue.problem} />{/if}
{#if queue.data?.length === 0}<p class="muted">No job is training or waiting.</p>{/if}
{#each ['Stuck', 'Training', 'Waiting'] as title (title)}
  {const jobs = $derived((queue.data ?? []).filter((job) => sectionOf(job) === title))}
  {#if jobs.length > 0}
    <section aria-label={title}>
      <h2>{title} <span class="muted">{jobs.length}</span></h2>
      <ul class="admin-rows">
        {#each jobs as job (job.id)}<JobRow {job} machineNames={job.machineNames} changed={refresh} />{/each}
      </ul>
    </section>
  {/if}
{/each}
