<script lang="ts">
  import { markOperator } from './data/operator-mark.ts';
  import { type Component, untrack } from 'svelte';
  import { router } from './data/router.svelte.ts';
  import { live } from './data/live.svelte.ts';
  import { shownRun } from './data/run-page.svelte.ts';
  import { saved } from './data/saved.ts';
  import { isCommunityOperator, isTenant, session } from './data/session.ts';
  import { theme } from './data/theme.svelte.ts';
  import HostExited from './design/HostExited.svelte';
  import Icon from './design/Icon.svelte';
  import Connection from './design/Connection.svelte';
  import Logo from './design/Logo.svelte';
  import SimulatedBanner from './design/SimulatedBanner.svelte';

  type Page = Component<{ run: string; island: string }>;
  type Module = Promise<{ default: Component<never> }>;

  /** Pages are loaded lazily. */
  const PAGES: Readonly<Record<string, () => Module>> = {
    runs: () => import('./pages/Runs.svelte') as Module,
    run: () => import('./pages/Run.svelte') as Module,
    islands: () => import('./pages/Islands.svelte') as Module,
    island: () => import('./pages/Island.svelte') as Module,
    energy: () => import('./pages/Energy.svelte') as Module,
    events: () => import('./pages/Events.svelte') as Module,
    new: () => import('./pages/NewRun.svelte') as Module,
    market: () => import('./pages/Market.svelte') as Module,
    compare: () => import('./pages/Compare.svelte') as Module,
    jobs: () => import('./pages/Jobs.svelte') as Module,
    job: () => import('./pages/Job.svelte') as Module,
    sweep: () => import('./pages/Sweep.svelte') as Module,
    account: () => import('./pages/Account.svelte') as Module,
    admin: () => import('./pages/Admin.svelte') as Module,
    missing: () => import('./pages/NotFound.svelte') as Module,
  };
  const TABS = [
    ['run', 'Run', ''],
    ['islands', 'Islands', '/islands'],
    ['energy', 'Energy', '/energy'],
    ['events', 'Events', '/events'],
  ] as const;

  // A static report does not include the event log.
  const allTabs = TABS.filter(([name]) => saved === undefined || name !== 'events');
  const tabs = $derived(allTabs.filter(([name]) => name !== 'islands' || shownRun.hasIslandsPage));

  const run = $derived(router.parts[0] === 'runs' ? (router.parts[1] ?? null) : null);
  const page = $derived.by(() => {
    const [first, name, part, island] = router.parts;
    if (first === 'admin' || (first === undefined && isCommunityOperator())) return 'admin';
    if (first === undefined || (first === 'runs' && name === undefined)) return isTenant() ? 'jobs' : 'runs';
    if (first === 'jobs') return name === undefined ? 'jobs' : part === undefined ? 'job' : 'missing';
    if (first === 'sweeps') return name !== undefined && part === undefined ? 'sweep' : 'missing';
    if (first === 'compare' || first === 'market' || first === 'new' || first === 'account') return first;
    if (first !== 'runs') return 'missing';
    if (part === undefined) return 'run';
    if (part === 'islands') return island === undefined ? 'islands' : 'island';
    return part === 'energy' || part === 'events' ? part : 'missing';
  });
  const newLabel = $derived(isTenant() ? 'New job' : 'New run');
  /** The pages of the whole host that this visitor can use: page, label and path. */
  const links = $derived.by(() => {
    const { maySubmit, hasMarket } = session.data ?? {};
    const all = [
      [isCommunityOperator(), 'admin', 'Admin', '/admin'],
      [isTenant() || isCommunityOperator(), 'jobs', 'Jobs', '/jobs'],
      [!isTenant(), 'runs', 'Runs', isCommunityOperator() ? '/runs' : '/'],
      [maySubmit, 'new', newLabel, '/new'],
      [hasMarket, 'market', 'Market', '/market'],
      [isTenant(), 'account', 'Account', '/account'],
    ] as const;
    return all.filter(([isShown]) => isShown);
  });
  /** These pages differ for tenants. */
  const awaitsSession = $derived(['runs', 'new'].includes(page) && session.data === undefined && session.problem === undefined);
  /** These pages poll instead of using the live connection. */
  const isPolled = $derived(['jobs', 'job', 'sweep', 'account', 'admin'].includes(page) || (page === 'market' && live.state === 'refused'));
  /** The run, job or sweep that the page is about. */
  const subject = $derived(page === 'job' || page === 'sweep' ? router.parts[1]! : (run ?? ''));
  const runTitle = $derived(run === 'latest' || live.run?.run === run ? live.run?.title : undefined);
  const title = $derived([page === 'run' || page === 'runs' ? null : page === 'new' ? newLabel : page, runTitle ?? run, 'Heliotrope'].filter(Boolean).join(' · '));
  let main: HTMLElement;
  let seen = '';

  live.preload = () => Promise.allSettled(['runs', 'island', ...TABS.map(([name]) => name)].map((name) => PAGES[name]!()));
  $effect(() => live.start());
  $effect(() => {
    if (session.data !== undefined || session.problem?.status === 401) markOperator(isCommunityOperator());
  });
  $effect(() => {
    void live.reconnects;
    if (run === null || untrack(() => session.data === undefined && !live.exited)) untrack(() => session.load('/v1/session'));
  });
  $effect(() => {
    const watched = run;
    untrack(() => live.watch(watched));
  });
  // After navigation, move focus to the top of the new page for keyboard and screen reader users.
  $effect(() => {
    if (seen !== '' && seen !== router.path) main.focus({ preventScroll: true });
    seen = router.path;
  });
</script>

<svelte:head><title>{title}</title></svelte:head>
<svelte:window onpopstate={() => router.read()} onclick={(event) => router.follow(event)} />

<a class="skip" href="#main">Skip to content</a>
<header>
  <div class="bar">
    <a class="home" href="/" aria-label="Heliotrope: all runs">
      <Logo />
      {#if run === null}<span>Heliotrope</span>{/if}
    </a>
    {#if run !== null}
      <nav aria-label="Pages of this run">
        {#if isTenant()}
          <a class="run" href="/jobs/{encodeURIComponent(run)}">← Job</a>
        {:else}
          <a class="run" href="/runs/{encodeURIComponent(run)}">{runTitle ?? (run === 'latest' ? (live.run?.run ?? run) : run)}</a>
        {/if}
        <ul>
          {#each tabs as [name, label, path] (name)}
            <li>
              <a
                href="/runs/{encodeURIComponent(run)}{path}"
                aria-current={page === name || (page === 'island' && name === 'islands') ? 'page' : undefined}>{label}</a
              >
            </li>
          {/each}
        </ul>
      </nav>
    {/if}
    {#if run === null && links.length > 1}
      <nav class="host" aria-label="This host">
        <ul>
          {#each links as [, name, label, path] (name)}<li><a href={path} aria-current={page === name || ((page === 'job' || page === 'sweep') && name === 'jobs') ? 'page' : undefined}>{label}</a></li>{/each}
        </ul>
      </nav>
    {/if}
    <div class="end">
      {#if !isPolled}<Connection />{/if}
      <button type="button" class="quiet" onclick={() => theme.toggle()} aria-label={theme.shown === 'dark' ? 'Switch to light theme' : 'Switch to dark theme'}>
        <Icon name="dark" />
      </button>
    </div>
  </div>
</header>

<main id="main" tabindex="-1" class={{ old: !isPolled && ['stale', 'reconnecting', 'refused'].includes(live.state) }} bind:this={main}>
  <HostExited />
  <SimulatedBanner />
  <!-- The key is outside, or the previous page would be mounted with the new path while the next one loads. -->
  {#key `${page} ${subject} ${router.parts[3]}`}
    {#await PAGES[page]!() then module}
      {const Shown = $derived(module.default as unknown as Page)}
      {#if !awaitsSession}<Shown run={subject} island={router.parts[3] ?? ''} />{/if}
    {:catch}
      <p role="alert">This page could not be loaded: the host is not responding. <a href={router.path} target="_self">Try again</a></p>
    {/await}
  {/key}
</main>

<style>
  header {
    position: sticky;
    z-index: 2;
    top: 0;
    border-bottom: 1px solid var(--line);
    background: var(--page);
  }
  .bar {
    display: flex;
    align-items: center;
    gap: var(--s5);
    max-width: 76rem;
    min-height: 3.5rem;
    margin: 0 auto;
    padding: 0 var(--s5);
  }
  .home {
    display: flex;
    align-items: center;
    gap: var(--s2);
    font-size: var(--lead);
    font-weight: 600;
    letter-spacing: -0.01em;
    text-decoration: none;
  }
  nav {
    display: flex;
    align-items: center;
    gap: var(--s5);
    min-width: 0;
  }
  nav a {
    text-decoration: none;
  }
  .run {
    overflow: hidden;
    max-width: 16rem;
    font-weight: 600;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  ul {
    display: flex;
    gap: var(--s4);
  }
  li a {
    display: block;
    padding: var(--s2) 0;
    color: var(--muted);
  }
  li a:hover,
  li a[aria-current] {
    color: var(--ink);
  }
  li a[aria-current] {
    box-shadow: inset 0 -2px var(--training);
  }
  .end {
    display: flex;
    align-items: center;
    gap: var(--s2);
    margin-left: auto;
  }
  main {
    max-width: 76rem;
    margin: 0 auto;
    padding: var(--s6) var(--s5) var(--s7);
    outline: none;
  }
  /* Dim values that may be stale. */
  .old :global([data-figure]) {
    color: var(--muted);
  }
  .skip {
    position: absolute;
    z-index: 3;
    top: -4rem;
    left: var(--s4);
    padding: var(--s2) var(--s4);
    background: var(--raised);
  }
  .skip:focus {
    top: var(--s2);
  }
  @media (max-width: 44rem) {
    .bar {
      flex-wrap: wrap;
      gap: 0 var(--s3);
      padding: 0 var(--s4);
    }
    nav {
      display: contents;
    }
    .run {
      max-width: 40vw;
    }
    ul {
      order: 3;
      width: 100%;
      justify-content: space-between;
    }
    .host ul {
      justify-content: start;
      gap: var(--s5);
    }
    .end {
      min-height: 3rem;
    }
    main {
      padding: var(--s5) var(--s4) var(--s7);
    }
  }
</style>
