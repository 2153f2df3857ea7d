<script lang="ts">
  import { untrack } from 'svelte';
  import type { Events, EventView } from '../../../src/api/schemas/history.ts';
  import { router } from '../data/router.svelte.ts';
  import { ApiError, get, type Problem, queryOf, runPath } from '../data/api.ts';
  import { withOlder, withNewest } from '../data/event-log.ts';
  import { polled, RunPage } from '../data/run-page.svelte.ts';
  import { asSentence, dateOf, secondsOf, utcOf } from '../data/text.ts';
  import Fix from '../design/Fix.svelte';
  import Icon from '../design/Icon.svelte';
  import Search from '../design/Search.svelte';
  import Message from '../design/Message.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';

  const { run: name }: { run: string } = $props();
  const PAGE_SIZE = 200;
  const page = new RunPage(() => name);
  const search = $derived(router.query.get('search') ?? '');
  const island = $derived(router.query.get('island') ?? '');
  const showsAll = $derived(router.query.get('routine') === 'shown');
  // A search looks through all events.
  const routine = $derived(showsAll || search !== '');
  const path = $derived(runPath(name, 'events') + queryOf({ search, island, routine, most: PAGE_SIZE }));
  const newest = polled<Events>(page, () => path);
  /** All events loaded so far for the request path `of`. */
  let log = $state.raw<{ of: string; read: Events }>();
  let problem = $state.raw<Problem>();

  $effect(() => {
    const { data, of } = newest;
    if (data === undefined || of === undefined) return;
    log = { of, read: withNewest(data, untrack(() => (log?.of === of ? log.read : undefined))) };
  });

  const events = $derived(log?.read.events ?? []);
  const isSerious = ({ level }: EventView) => level === 'problem' || level === 'attention';
  const serious = $derived(events.filter(isSerious).length);
  const onlySerious = $derived(router.query.get('only') === 'attention');
  const shown = $derived(onlySerious ? events.filter(isSerious) : events);

  async function loadOlder({ of, read }: NonNullable<typeof log>) {
    try {
      const older = await get<Events>(`${of}&before=${read.fromS}`);
      // A refresh or a new search may have replaced the log during the request.
      if (log?.of === of && log.read.fromS === read.fromS) log = { of, read: withOlder(log.read, older) };
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

<h1>
  {#if newest.data === undefined}Events{:else if events.length === 0 && search === ''}No events yet.{:else if serious === 0}No events need attention.{:else}{serious === 1 ? 'One event needs' : `${serious} events need`} attention.{/if}
</h1>

{#if newest.data !== undefined && events.length === 0 && search === '' && island === ''}
  <p class="empty">Islands joining and leaving, merges, and errors with suggested fixes will appear here.</p>
{:else}
<div class="controls">
  <Search label="Search events" hint="Search: island-2, merge, left …" />
  {#if search === '' && !onlySerious}
    <label><input type="checkbox" checked={showsAll} onchange={() => router.set({ routine: showsAll ? null : 'shown' })} />Show merges, validations and checkpoints</label>
  {/if}
  {#if serious > 0 || onlySerious}
    <button type="button" class="button" aria-pressed={onlySerious} onclick={() => router.set({ only: onlySerious ? null : 'attention' })}>
      <Icon name={onlySerious ? 'close' : 'attention'} />{onlySerious ? 'All events' : 'Warnings and errors only'}
    </button>
  {/if}
  {#if island !== ''}<button type="button" class="button" onclick={() => router.set({ island: null })}>Only {island}<Icon name="close" /></button>{/if}
</div>
{/if}

{#if newest.problem !== undefined}<ErrorAlert problem={newest.problem} />{/if}
{#if newest.data !== undefined && events.length === 0 && search !== ''}<p class="muted">{log?.read.fromS === null ? 'No event' : 'None of the newest events'} matches “{search}”.</p>{/if}
<ol>
  {#each shown as event, i (`${event.atS} ${i} ${event.sentence}`)}
    <li class={event.level}>
      <time title={utcOf(event.atS)}>{i === 0 || dateOf(shown[i - 1]!.atS) !== dateOf(event.atS) ? dateOf(event.atS) : ''}</time>
      <time class="seconds" title={utcOf(event.atS)}>{secondsOf(event.atS)}</time>
      <span class="icon"><Icon name={event.level === 'info' ? 'unallocated' : event.level} /><span class="hidden-text">{event.level}</span></span>
      <div>
        <p><Message text={asSentence(event.sentence, event.island)} /></p>
        {#if event.fix !== null}<Fix text={event.fix} />{/if}
      </div>
      {#if event.island !== null}<a class="small" href="/runs/{encodeURIComponent(name)}/islands/{encodeURIComponent(event.island)}">{event.island}</a>{/if}
    </li>
  {/each}
</ol>
{#if problem !== undefined}<ErrorAlert {problem} />{/if}
{#if log !== undefined && log.read.fromS !== null}
  <button type="button" class="button" onclick={() => loadOlder(log!)}>Show older events</button>
{/if}

<style>
  .empty {
    margin-top: var(--s4);
  }
  .controls {
    display: flex;
    flex-wrap: wrap;
    gap: var(--s3);
    margin-top: var(--s5);
  }
  label {
    display: flex;
    align-items: center;
    gap: var(--s1);
    min-height: 2.25rem;
    color: var(--muted);
    cursor: pointer;
  }
  ol {
    margin-top: var(--s5);
  }
  li {
    display: grid;
    grid-template-columns: 7.5rem 5.5rem 1.25rem minmax(0, 1fr) auto;
    gap: 0 var(--s3);
    padding: var(--s2) 0;
    border-top: 1px solid var(--line);
  }
  time {
    color: var(--muted);
    font-size: var(--small);
    line-height: 1.7;
    white-space: nowrap;
  }
  .icon {
    padding-top: 0.15rem;
    color: var(--line-strong);
  }
  .good .icon {
    color: var(--battery);
  }
  .attention .icon {
    color: var(--ink);
  }
  .problem .icon {
    color: var(--problem);
  }
  .attention p,
  .problem p {
    font-weight: 600;
  }
  ol ~ button {
    margin-top: var(--s5);
  }
  @media (max-width: 44rem) {
    li {
      grid-template-columns: 1.25rem minmax(0, 1fr) auto;
    }
    time:first-child {
      display: none;
    }
    .seconds {
      grid-column: 3;
      grid-row: 1;
    }
    .icon {
      grid-row: 1;
    }
    li > a {
      grid-column: 2;
    }
  }
</style>
