<script lang="ts">
  import { jobProgressOf, progressText } from '../../../src/api/schemas/progress.ts';
  import type { JobList } from '../../../src/api/schemas/community.ts';
  import { lossFigure } from '../../../src/util/format.ts';
  import { queryOf } from '../data/api.ts';
  import { poll, Resource } from '../data/resource.svelte.ts';
  import { router } from '../data/router.svelte.ts';
  import { isTenant, session } from '../data/session.ts';
  import { dateOf, utcOf } from '../data/text.ts';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Headline from '../design/Headline.svelte';
  import Icon from '../design/Icon.svelte';
  import Message from '../design/Message.svelte';
  import State from '../design/State.svelte';
  import { reasonOf } from './job/text.ts';
  import { credits } from './market/prices.ts';

  /** A tenant's jobs, newest first. An operator sees those of all tenants. */
  const list = new Resource<JobList>();
  const after = $derived(router.query.get('after'));
  const load = () => list.load(`/v1/jobs${queryOf({ after })}`);
  poll(load);
  $effect(() => void load());
</script>

{#if list.problem !== undefined}<ErrorAlert main={list.data === undefined} problem={list.problem} />{/if}
{#if list.data?.jobs.length === 0 && after === null}
  <div>
    <Headline text={isTenant() ? `Welcome, ${session.data?.displayName ?? session.data?.name}. You have no jobs yet.` : 'No tenant has submitted a job yet.'} />
    {#if isTenant()}
      <p class="lead">Upload data, check the quote and submit. Other people's machines train the model while yours is off.</p>
      <a class="button primary" href="/new"><Icon name="play" />Submit your first job</a>
    {:else}
      <p class="lead"><a href="/admin/people">Invite people</a>, and their jobs appear here.</p>
    {/if}
  </div>
{:else if list.data !== undefined}
  <h1>{isTenant() ? 'Your jobs' : 'Jobs of all tenants'}</h1>
  <ul>
    {#each list.data.jobs as job (job.id)}
      <li>
        <div class="name">
          <a href="/jobs/{encodeURIComponent(job.id)}">{job.name}</a>
          <div class="meta small muted">
            <State state={job.state} />
            {#if !isTenant()}<span>{job.tenantName}</span>{/if}
            <time title={utcOf(job.createdAtS)}>{dateOf(job.createdAtS)}</time>
            {#if job.sweep !== undefined}<a class="sweep" href="/sweeps/{encodeURIComponent(job.sweep)}">Compare the trials</a>{/if}
          </div>
          {#if job.state !== 'succeeded'}<p class="small muted"><Message text={job.error?.what ?? reasonOf(job)} /></p>{/if}
        </div>
        <dl>
          <div><dt>Steps</dt><dd>{job.steps === 0 ? 0 : progressText(jobProgressOf(job)).replace('step ', '')}</dd></div>
          <div><dt>Loss</dt><dd>{job.validationLoss == null ? '–' : lossFigure(job.validationLoss)}</dd></div>
          {#if job.budgetMicro !== null}<div><dt>Credits spent</dt><dd>{credits(job.spentMicro)}</dd></div>{/if}
        </dl>
      </li>
    {/each}
  </ul>
  <p>
    {#if after !== null}<a class="button" href="/jobs">Newest jobs</a>{/if}
    {#if list.data.hasMore}<a class="button" href="/jobs{queryOf({ after: list.data.jobs.at(-1)!.id })}">Older jobs</a>{/if}
  </p>
{/if}

<style>
  .lead {
    max-width: 36rem;
    margin: var(--s4) 0 var(--s5);
    font-size: var(--lead);
  }
  li {
    position: relative;
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2) var(--s5);
    padding: var(--s4) 0;
    border-top: 1px solid var(--line);
  }
  .name {
    flex: 1 1 18rem;
    min-width: 0;
  }
  .name > a {
    font-size: var(--lead);
    font-weight: 600;
    text-decoration: none;
    overflow-wrap: anywhere;
  }
  .sweep {
    z-index: 1;
  }
  li:hover a {
    text-decoration: underline;
  }
  .name > a::after {
    position: absolute;
    inset: 0;
    content: "";
  }
  .meta {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s3);
  }
  dl {
    display: grid;
    flex: 0 1 24rem;
    grid-template-columns: 1.5fr 1fr 1.3fr;
    gap: var(--s3);
  }
  dt {
    color: var(--muted);
    font-size: var(--small);
  }
  dd {
    font-weight: 500;
  }
</style>
