<script lang="ts">
  import type { JobEvent, JobEvents } from '../../../../src/api/schemas/community.ts';
  import { ApiError, get, queryOf } from '../../data/api.ts';
  import { poll } from '../../data/resource.svelte.ts';
  import { asSentence, dateOf, utcOf } from '../../data/text.ts';
  import Message from '../../design/Message.svelte';
  import { jobPath } from './text.ts';

  /** Follows a job's log. The newest entry is first, so that following needs no scrolling. */
  const { id }: { id: string } = $props();
  const heading = $props.id();
  const PAGE_SIZE = 20;
  const MAX_EVENTS = 5_000;
  let events = $state.raw<readonly JobEvent[]>([]);
  let shown = $state(PAGE_SIZE);
  let showsDetails = $state(false);
  const listed = $derived(showsDetails ? events : events.filter(({ isDetail }) => isDetail !== true));

  poll(async () => {
    try {
      for (let hasMore = true; hasMore; ) {
        const page = await get<JobEvents>(jobPath(id, 'events') + queryOf({ after: events[0]?.number }));
        if (page.events.length > 0) events = [...page.events.toReversed(), ...events].slice(0, MAX_EVENTS);
        hasMore = page.hasMore;
      }
    } catch (error) {
      // The job's page reports a lost connection, and the next poll continues from the last entry.
      if (!(error instanceof ApiError)) throw error;
    }
  });
</script>

<section aria-labelledby={heading}>
  <div>
    <h2 id={heading}>Log</h2>
    <label class="small"><input type="checkbox" bind:checked={showsDetails} /> Show details</label>
  </div>
  <ol>
    {#each listed.slice(0, shown) as { number, atS, level, message, isDetail } (number)}
      <li>
        <time class="muted small" title={utcOf(atS)}>{dateOf(atS)}</time>
        <p class={{ muted: isDetail }}>{#if level !== 'info'}<b class={level}>{level === 'warn' ? 'Warning' : 'Error'}:</b>{' '}{/if}<Message text={asSentence(message)} /></p>
      </li>
    {/each}
  </ol>
  {#if listed.length > shown}<button type="button" class="button" onclick={() => (shown += 10 * PAGE_SIZE)}>Show older entries</button>{/if}
</section>

<style>
  div {
    display: flex;
    align-items: baseline;
    justify-content: space-between;
  }
  ol {
    margin: var(--s3) 0;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
    padding: var(--s2) 0;
    border-top: 1px solid var(--line);
  }
  p {
    flex: 1 1 18rem;
    min-width: 0;
  }
  .error {
    color: var(--problem);
  }
</style>
