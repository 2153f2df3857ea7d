<script lang="ts">
  import { theme } from '../data/theme.svelte.ts';
  import Icon from '../design/Icon.svelte';
  import Logo from '../design/Logo.svelte';
  import Message from '../design/Message.svelte';
  import { home } from './home.svelte.ts';
  import Live from './Live.svelte';
  import Quit from './Quit.svelte';
  import Refusal from './Refusal.svelte';

  /** The provider's page: the setup of a new home, its settings, and the live screen. */
  type View = 'live' | 'setup' | 'phone';
  const viewOf = (state: { view?: View } | null): View => state?.view ?? 'live';
  let view = $state(viewOf(history.state));
  const overview = $derived(home.response?.overview ?? null);
  const isSignedOut = $derived(home.problem?.status === 401);
  let main: HTMLElement;

  $effect(() => home.start());
  $effect(() => {
    if (home.response?.overview === null && home.response.siteProblem === null && view !== 'setup') view = 'setup';
  });

  function show(next: View) {
    if (next !== view) history.pushState({ view: next }, '');
    view = next;
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
</script>

<svelte:window onpopstate={({ state }) => (view = overview === null ? view : viewOf(state))} />

<header>
  <span class="brand">
    <Logo />
    <span class="name">Heliotrope</span>
  </span>
  {#if overview !== null && !isSignedOut && !home.hasQuit}
    <nav aria-label="Pages">
      {#each [['live', 'Live'], ['setup', 'Settings'], ['phone', 'Phone']] as const as [name, label] (name)}
        <button type="button" aria-current={view === name ? 'page' : undefined} onclick={() => show(name)}>{label}</button>
      {/each}
    </nav>
  {/if}
  {#if home.response?.isThisMachine && home.problem === undefined && !home.hasQuit}<Quit />{/if}
  <button type="button" class="quiet" onclick={() => theme.toggle()} aria-label="Switch to {theme.shown === 'dark' ? 'light' : 'dark'} theme">
    <Icon name="dark" />
  </button>
</header>

<main tabindex="-1" bind:this={main}>
  {#if home.hasQuit}
    <h1>Heliotrope has quit</h1>
    <p>You can close this tab. To start again, double-click “Open Heliotrope”, or run <code>heliotrope provide</code>.</p>
  {:else if isSignedOut}
    <h1>Sign in with a link</h1>
    <p><Message text={`${home.problem?.detail} ${home.problem?.remedy}`} /></p>
  {:else}
    <Refusal problem={home.problem} />
    {#if view === 'setup'}
      {#await import('./setup/Setup.svelte') then { default: Setup }}<Setup done={() => show('live')} />{/await}
    {:else if view === 'phone'}
      {#await import('./Phone.svelte') then { default: Phone }}<Phone />{/await}
    {:else if overview !== null}
      <Live {overview} isStale={home.problem !== undefined} />
    {:else if home.response?.siteProblem}
      <h1>The site file has an error</h1>
      <Refusal problem={{ detail: home.response.siteProblem, remedy: 'This page continues when the file is corrected.' }} />
    {/if}
  {/if}
</main>

<style>
  header,
  main {
    max-width: 68rem;
    margin: 0 auto;
    padding: 0 clamp(var(--s4), 3vw, var(--s5));
  }
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s4);
    min-height: 3.5rem;
  }
  main {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: var(--s4);
    padding-block: var(--s4) var(--s7);
    outline: none;
  }
  main > :global(*) {
    margin-top: 0;
  }
  .brand {
    display: flex;
    align-items: center;
    gap: var(--s2);
    margin-right: auto;
    font-size: var(--lead);
    font-weight: 600;
    letter-spacing: -0.01em;
  }
  nav {
    display: flex;
    gap: var(--s4);
  }
  nav button {
    padding: var(--s2) 0;
    border: 0;
    background: none;
    color: var(--muted);
    cursor: pointer;
  }
  nav button:hover,
  nav button[aria-current] {
    color: var(--ink);
  }
  nav button[aria-current] {
    box-shadow: inset 0 -2px var(--training);
  }
  header > :global(.button) {
    flex: none;
    min-height: 2.25rem;
    padding: 0 var(--s3);
  }
  @media (max-width: 32rem) {
    header,
    nav {
      gap: var(--s3);
    }
    .name {
      display: none;
    }
  }
</style>
