<script lang="ts">
  import { contributionOf } from '../../../../src/api/schemas/progress.ts';
  import { untrack } from 'svelte';
  import type { ISLAND_SORTS, Islands, IslandView } from '../../../../src/api/schemas/islands.ts';
  import { compact, integer, UNITS, watthours } from '../../charts/curves.ts';
  import { router } from '../../data/router.svelte.ts';
  import { ApiError, get, type Problem, queryOf, runPath } from '../../data/api.ts';
  import type { RunPage } from '../../data/run-page.svelte.ts';
  import { shareText } from '../../data/share.ts';
  import { machineText, throughputOf } from '../../data/text.ts';
  import Search from '../../design/Search.svelte';
  import Sources from '../../design/Sources.svelte';
  import State from '../../design/State.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import { stateLabel } from '../../../../src/coordinator/report/state-text.ts';

  /** A virtualized list of islands: only the visible rows are fetched and rendered. */
  const { run, page }: { run: string; page: RunPage } = $props();

  type Sort = (typeof ISLAND_SORTS)[number];
  const CHUNK = 100;
  const MARGIN = 8;
  const columns = $derived<readonly { name: string; sort: Sort }[]>([
    { name: 'Island', sort: 'island' },
    { name: 'State', sort: 'status' },
    { name: `${UNITS[page.run?.unit ?? 'tokens']} per second`, sort: 'tokensPerS' },
    { name: 'Share of the work', sort: 'tokens' },
    { name: 'Energy', sort: 'energy' },
  ]);

  const search = $derived(router.query.get('search') ?? '');
  const status = $derived(page.over ? '' : (router.query.get('status') ?? ''));
  const sort = $derived((router.query.get('sort') ?? 'island') as Sort);
  const descending = $derived(router.query.get('order') === 'down');
  const currentQuery = $derived(queryOf({ search, status, sort, descending: descending || null }));

  let wide = $state(true);
  let total = $state(0);
  let chunks = $state.raw<ReadonlyMap<number, readonly IslandView[]>>(new Map());
  let problem = $state<Problem>();
  let list = $state<HTMLElement>();
  let scrolled = $state(0);
  let heightPx = $state(600);

  const row = $derived(wide ? 64 : 104);
  const first = $derived(Math.max(0, Math.floor(scrolled / row) - MARGIN));
  const end = $derived(Math.min(total, Math.ceil((scrolled + heightPx) / row) + MARGIN));
  const shown = $derived(
    Array.from({ length: Math.max(0, end - first) }, (_, i) => {
      const at = first + i;
      return { at, island: chunks.get(Math.floor(at / CHUNK))?.[at % CHUNK] };
    }),
  );
  const needed = $derived([Math.floor(first / CHUNK), Math.floor(Math.max(first, end - 1) / CHUNK)] as const);
  const firstNeeded = $derived(needed[0]);
  const lastNeeded = $derived(needed[1]);

  async function load(chunk: number, query: string) {
    try {
      const separator = query === '' ? '?' : '&';
      const answer = await get<Islands>(
        `${runPath(run, 'islands')}${query}${separator}from=${chunk * CHUNK}&most=${CHUNK}`,
      );
      if (query !== currentQuery) return;
      total = answer.total;
      chunks = new Map(chunks).set(chunk, answer.islands);
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }

  let before = '';
  $effect(() => {
    void page.tick;
    const query = currentQuery;
    const [from, to] = [firstNeeded, lastNeeded];
    untrack(() => {
      if (query !== before) {
        before = query;
        chunks = new Map();
        list?.scrollTo(0, 0);
      }
      for (let chunk = from; chunk <= to; chunk++) load(chunk, query);
    });
  });

  function order(by: Sort) {
    const down = sort === by ? !descending : by !== 'island' && by !== 'status';
    router.set({ sort: by === 'island' ? null : by, order: down ? 'down' : null });
  }

  $effect(() => {
    const query = matchMedia('(min-width: 48rem)');
    const follow = () => {
      wide = query.matches;
    };
    follow();
    query.addEventListener('change', follow);
    return () => query.removeEventListener('change', follow);
  });
</script>

<section aria-label="Islands">
  <div class="controls">
    <Search label="Search islands" hint="Search by name" />
    {#if !page.over}
      <label>
        <span class="hidden-text">State</span>
        <select class="field" value={status} onchange={({ currentTarget }) => router.set({ status: currentTarget.value })}>
          <option value="">All states</option>
          {#each ['training', 'joining', 'away', 'gone'] as one (one)}<option value={one}>{stateLabel(one)}</option>{/each}
        </select>
      </label>
    {/if}
    <span class="muted small" role="status">{integer(total)} {total === 1 ? 'island' : 'islands'}</span>
  </div>
  {#if problem !== undefined}<ErrorAlert {problem} />{/if}
  <div role="table" aria-label="Islands" aria-rowcount={total + 1}>
    <div role="row" class="row top" aria-rowindex="1">
      {#each columns as { name, sort: by } (name)}
        <span role="columnheader" aria-sort={sort === by ? (descending ? 'descending' : 'ascending') : 'none'}>
          <button type="button" class={{ chosen: sort === by }} onclick={() => order(by)}>{name}{sort === by ? (descending ? ' ↓' : ' ↑') : ''}</button>
        </span>
      {/each}
    </div>
    <!-- The list ends on half a row to show that it scrolls. -->
    <!-- svelte-ignore a11y_no_noninteractive_tabindex -- keyboard users must be able to scroll the list -->
    <div
      role="rowgroup"
      class="list"
      tabindex="0"
      aria-label="Island rows"
      bind:this={list}
      bind:clientHeight={heightPx}
      onscroll={({ currentTarget }) => (scrolled = currentTarget.scrollTop)}
      style:height="{Math.min(total, wide ? 10.5 : 6.5) * row + 1}px"
    >
      <div role="presentation" style:height="{total * row}px">
        {#each shown as { at, island } (at)}
          <div role="row" class="row" aria-rowindex={at + 2} style:height="{row}px" style:transform="translateY({at * row}px)">
            {#if island !== undefined}
              <span role="cell" class="name">
                <a href="/runs/{encodeURIComponent(run)}/islands/{encodeURIComponent(island.island)}">{island.island}</a>
                <span class="muted small">{island.machine === null ? 'unknown hardware' : machineText(island.machine)}</span>
              </span>
              <span role="cell" class="standing"><State state={island.standing.state} reason={island.standing.reason} /></span>
              <span role="cell">{#if throughputOf(island) !== null}{compact(throughputOf(island)!)}{' '}<span class="unit">per second</span>{:else}<span class="empty">–</span>{/if}</span>
              <span role="cell">{shareText(contributionOf(island).share)}{' '}<span class="unit">of the work</span></span>
              <span role="cell" class="energy">{watthours(island.energy.totalWh)}<Sources wh={island.energy.computeWh} small /></span>
            {:else}
              <span role="cell" class="muted">…</span>
            {/if}
          </div>
        {/each}
      </div>
    </div>
  </div>
</section>

<style>
  .controls {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s3);
    margin-bottom: var(--s4);
  }
  .row {
    display: grid;
    grid-template-columns: minmax(0, 1.4fr) minmax(0, 1.5fr) 8rem 8.5rem 8rem;
    gap: 0 var(--s4);
    align-items: center;
    border-bottom: 1px solid var(--line);
  }
  .list {
    position: relative;
    overflow: hidden auto;
    contain: strict;
  }
  .list .row {
    position: absolute;
    top: 0;
    right: 0;
    left: 0;
  }
  .top button {
    padding: var(--s2) 0;
    border: 0;
    background: none;
    color: var(--muted);
    font-size: var(--small);
    font-weight: 500;
    cursor: pointer;
  }
  .top button:hover,
  .top .chosen {
    color: var(--ink);
  }
  .name,
  .energy {
    display: grid;
    min-width: 0;
  }
  .name > * {
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .name a {
    font-weight: 600;
    text-decoration: none;
  }
  .name a::after {
    position: absolute;
    inset: 0;
    content: "";
  }
  .row:hover .name a {
    text-decoration: underline;
  }
  .standing {
    overflow: hidden;
  }
  .unit {
    display: none;
  }
  .empty {
    color: var(--muted);
  }
  @media (max-width: 47.99rem) {
    .row {
      grid-template-columns: 1fr 1fr 1fr;
      align-content: center;
      font-size: var(--small);
    }
    .list .name {
      grid-column: 1 / 3;
      font-size: var(--text);
    }
    .list .standing {
      justify-self: end;
    }
    .standing :global(.reason) {
      display: none;
    }
    .empty {
      display: none;
    }
    .unit {
      display: inline;
      color: var(--muted);
    }
    .top {
      display: flex;
      flex-wrap: wrap;
      gap: 0 var(--s4);
    }
  }
</style>
