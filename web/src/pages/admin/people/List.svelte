<script lang="ts">
  import { SvelteSet } from 'svelte/reactivity';
  import type { PersonalLink } from '../../../../../src/api/schemas/administration.ts';
  import type { Invited, TenantAccount } from '../../../../../src/api/schemas/community.ts';
  import { byName, bytes, integer } from '../../../../../src/util/format.ts';
  import { postJson } from '../../../data/api.ts';
  import { Resource } from '../../../data/resource.svelte.ts';
  import { router } from '../../../data/router.svelte.ts';
  import { session } from '../../../data/session.ts';
  import ConfirmButton from '../../../design/ConfirmButton.svelte';
  import ErrorAlert from '../../../design/ErrorAlert.svelte';
  import Icon from '../../../design/Icon.svelte';
  import NumberInput from '../../../design/NumberInput.svelte';
  import Search from '../../../design/Search.svelte';
  import { credits } from '../../market/prices.ts';
  import Actions from './Actions.svelte';
  import Links from './Links.svelte';
  import { nameOf, peopleText, searchText, STATUSES, statusOf } from './people.ts';

  /** All accounts, with a search, filters, and actions for a selection. */
  const accounts = new Resource<readonly TenantAccount[]>();
  const refresh = () => accounts.load('/v1/tenants');
  const isFree = session.data?.community?.isFree === true;
  const ticked = new SvelteSet<string>();
  let draft = $state({ name: '', group: '', credits: null as number | null });
  let links = $state.raw<readonly PersonalLink[]>();
  refresh();

  const all = $derived((accounts.data ?? []).toSorted((a, b) => byName(nameOf(a), nameOf(b))));
  const groups = $derived([...new Set([...all.map(({ group }) => group), router.query.get('group')].flatMap((group) => group ?? []))].sort(byName));
  const shown = $derived.by(() => {
    const [search, group, status] = ['search', 'group', 'status'].map((name) => router.query.get(name) ?? '');
    return all.filter(
      (each) => (!group || each.group === group) && (!status || statusOf(each) === status) && searchText([each.displayName, each.name, each.group, each.email].join(' ')).includes(searchText(search!)),
    );
  });
  /** An action never reaches someone whom the filters hide. */
  const selected = $derived(shown.filter(({ id }) => ticked.has(id)));
  const namesake = $derived(all.find((each) => searchText(nameOf(each)) === searchText(draft.name)));

  function select(people: readonly TenantAccount[], isOn: boolean) {
    for (const { id } of people) ticked[isOn ? 'add' : 'delete'](id);
  }

  async function invite() {
    const group = draft.group.trim() || null;
    const { link, expiresAtS, tenant } = await postJson<Invited>('/v1/tenants', { name: draft.name, isNew: true, group, credits: draft.credits ? draft.credits.toFixed(6) : undefined });
    draft.name = '';
    await refresh();
    links = [{ name: tenant.name, displayName: nameOf(tenant), group, email: null, link, expiresAtS: expiresAtS! }];
  }
</script>

{#snippet filter(name: string, label: string, options: readonly string[])}
  <select class="field" aria-label="Filter by {name}" value={router.query.get(name) ?? ''} onchange={({ currentTarget }) => router.set({ [name]: currentTarget.value })}>
    <option value="">{label}</option>
    {#each options as option (option)}<option value={option}>{option}</option>{/each}
  </select>
{/snippet}

{#if links !== undefined}
  <Links {links} close={() => (links = undefined)} />
{:else}
  <div class="admin-head">
    <h1>People</h1>
    <div class="admin-buttons">
      <ConfirmButton name="Invite" icon="add" question="Invite a person or a team" consequence="You get a link to pass on. It works once, within 7 days." act={invite}>
        <label class="form-field admin-wide">Name <input class="field" required maxlength="100" pattern=".*\S.*" bind:value={draft.name} /></label>
        {#if namesake !== undefined}<p class="small"><a href="/admin/people/{namesake.name}">{nameOf(namesake)}</a> already has an account. This creates a second one.</p>{/if}
        <label class="form-field">Group (optional) <input class="field" maxlength="100" list="groups" bind:value={draft.group} /></label>
        <datalist id="groups">{#each groups as group (group)}<option value={group}></option>{/each}</datalist>
        {#if !isFree}<NumberInput label="Credits" min={0} max={1e6} bind:value={draft.credits} />{/if}
      </ConfirmButton>
      <a class="button primary" href="/admin/people?import"><Icon name="table" />Import a class list</a>
    </div>
  </div>
  {#if accounts.problem !== undefined}<ErrorAlert problem={accounts.problem} />{/if}
  {#if accounts.data?.length === 0}
    <p class="muted">Nobody has an account yet. Invite one person, or import a whole class from a spreadsheet.</p>
  {:else if accounts.data !== undefined}
    <div class="admin-buttons">
      <Search label="Search people" hint="Search" />
      {#if groups.length > 0}{@render filter('group', 'All groups', groups)}{/if}
      {@render filter('status', 'Any status', STATUSES)}
      <span class="small muted" role="status">{peopleText(shown.length)}</span>
    </div>
    <table class="admin-table">
      <thead>
        <tr>
          <td class="tick"><input type="checkbox" aria-label="Select all" checked={selected.length > 0 && selected.length === shown.length} onchange={({ currentTarget }) => select(shown, currentTarget.checked)} /></td>
          <th scope="col">Name</th>
          <th scope="col">Status</th>
          {#if !isFree}<th scope="col" class="number">Credits</th>{/if}
          <th scope="col" class="number wide-only">Jobs</th>
          <th scope="col" class="number wide-only">Storage</th>
        </tr>
      </thead>
      <tbody>
        {#each shown as person (person.id)}
          <tr>
            <td class="tick"><input type="checkbox" aria-label="Select {nameOf(person)}" checked={ticked.has(person.id)} onchange={({ currentTarget }) => select([person], currentTarget.checked)} /></td>
            <td><a href="/admin/people/{person.name}">{nameOf(person)}</a><p class="small muted">{[person.group, person.email ?? person.name].filter(Boolean).join(' · ')}</p></td>
            <td><span class={['admin-tag', { problem: person.isSuspended, good: statusOf(person) === 'Active' }]}>{statusOf(person)}</span></td>
            {#if !isFree}<td class="number">{credits(person.availableMicro!)}</td>{/if}
            <td class="number wide-only">{integer(person.usage.jobs)}</td>
            <td class="number wide-only">{bytes(person.usage.storageBytes + (person.usage.resultBytes ?? 0))}</td>
          </tr>
        {/each}
      </tbody>
    </table>
    {#if selected.length > 0}
      <section class="selection" aria-label="Selection">
        <p class="small"><b>{peopleText(selected.length)} selected</b></p>
        <Actions people={selected} changed={refresh} removed={(names) => (accounts.data = all.filter(({ name }) => !names.includes(name)))} invited={(created) => (links = created)} />
      </section>
    {/if}
  {/if}
{/if}

<style>
  select {
    max-width: 12rem;
  }
  .tick {
    width: 2rem;
  }
  .tick input {
    display: block;
    width: 1.125rem;
    height: 1.125rem;
    margin: 0;
  }
  .selection {
    position: sticky;
    bottom: var(--s2);
    padding: var(--s3);
    border: 1px solid var(--line-strong);
    border-radius: calc(2 * var(--radius));
    background: var(--raised);
  }
  .selection :global(.admin-buttons > .button) {
    gap: var(--s1);
    padding: 0 var(--s2);
    font-size: var(--small);
  }
</style>
