<script lang="ts">
  import { router } from '../data/router.svelte.ts';
  import { isCommunityOperator, session } from '../data/session.ts';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Icon from '../design/Icon.svelte';
  import { ADMIN_PAGES } from './admin/pages.ts';
  import PasswordForm from './admin/PasswordForm.svelte';
  import NotFound from './NotFound.svelte';
  import './admin/admin.css';

  /** The frame of the operator's pages on a community server. */
  const shown = $derived(router.parts[1] === undefined ? ADMIN_PAGES[0] : ADMIN_PAGES.find(({ name }) => name === router.parts[1]));
</script>

{#if [401, 403, 429].includes(session.problem?.status ?? 0) || (session.data?.community !== undefined && !isCommunityOperator())}
  <PasswordForm />
{:else if session.data === undefined}
  {#if session.problem !== undefined}<ErrorAlert main problem={session.problem} />{/if}
{:else if !isCommunityOperator() || shown === undefined}
  <NotFound />
{:else}
  <div class="frame">
    <nav aria-label="Administration">
      {#each ADMIN_PAGES as { name, label, icon } (name)}
        <a href="/admin/{name}" aria-current={name === shown.name ? 'page' : undefined}><Icon name={icon} />{label}</a>
      {/each}
    </nav>
    <div class="admin-page">
      {#key router.path}
        {#await shown.load() then { default: Page }}
          <Page />
        {:catch}
          <p role="alert">This page could not be loaded: the server is not responding. <a href={router.path} target="_self">Try again</a></p>
        {/await}
      {/key}
    </div>
  </div>
{/if}

<style>
  .frame {
    display: grid;
    grid-template-columns: 11rem minmax(0, 1fr);
    align-items: start;
    gap: var(--s5) var(--s6);
  }
  nav {
    position: sticky;
    top: 6rem;
    display: grid;
    gap: var(--s1);
  }
  nav a {
    display: flex;
    align-items: center;
    gap: var(--s2);
    padding: var(--s2) var(--s3);
    border-radius: var(--radius);
    color: var(--muted);
    font-weight: 500;
    text-decoration: none;
  }
  nav a:hover,
  nav a[aria-current] {
    background: var(--wash);
    color: var(--ink);
  }
  nav a[aria-current] :global(svg) {
    color: var(--training);
  }
  @media print, (max-width: 52rem) {
    .frame {
      grid-template-columns: minmax(0, 1fr);
    }
    nav {
      position: static;
      display: flex;
      flex-wrap: wrap;
      font-size: var(--small);
    }
    nav a {
      gap: var(--s1);
      padding: var(--s2);
    }
  }
</style>
