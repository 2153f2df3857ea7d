<script lang="ts">
  import type { PersonalLink } from '../../../../../src/api/schemas/administration.ts';
  import type { TenantAccount, TenantChange } from '../../../../../src/api/schemas/community.ts';
  import { abbreviatedList } from '../../../../../src/util/format.ts';
  import { remove } from '../../../data/api.ts';
  import { randomId } from '../../../data/random-id.ts';
  import ConfirmButton from '../../../design/ConfirmButton.svelte';
  import NumberInput from '../../../design/NumberInput.svelte';
  import { askPeople, GB, nameOf, peopleText, QUOTAS } from './people.ts';

  /** The operator's actions on one account, or on several at once. */
  const {
    people,
    changed,
    removed,
    invited,
  }: {
    people: readonly TenantAccount[];
    changed: () => Promise<unknown>;
    removed: (names: readonly string[]) => void;
    invited: (links: readonly PersonalLink[]) => void;
  } = $props();
  const names = $derived(people.map(({ name }) => name));
  const who = $derived(people.length === 1 ? nameOf(people[0]!) : peopleText(people.length));
  const noLimits = (): (number | null)[] => QUOTAS.map(() => null);
  let amount = $state<number | null>(null);
  let note = $state('');
  let group = $state('');
  let limits = $state(noLimits());
  /** Stays the same until a change has succeeded, so that a retry after a lost response credits nobody twice. */
  let key = randomId();

  async function change(fields: TenantChange) {
    await askPeople('PATCH', '', { names, ...fields });
    [amount, note, group, limits, key] = [null, '', '', noLimits(), randomId()];
    await changed();
  }

  const changeCredits = (field: 'credits' | 'removeCredits') => change({ [field]: amount!.toFixed(6), note: note.trim() || undefined, key });

  function changeQuotas() {
    const given = QUOTAS.flatMap((quota, i) => (limits[i] === null ? [] : [[quota.key, quota.kind === 'bytes' ? Math.round(GB * limits[i]!) : limits[i]]]));
    return change({ quotas: Object.fromEntries(given) });
  }

  function currentOf(quota: (typeof QUOTAS)[number]): string {
    const values = new Set(people.map(({ quotas }) => quotas[quota.key]! / (quota.kind === 'bytes' ? GB : 1)));
    return values.size === 1 ? String([...values][0]) : 'varies';
  }

  async function invite() {
    const links = await askPeople<PersonalLink[]>('POST', '/invitations', { names });
    await changed();
    invited(links);
  }

  async function signOut() {
    for (const name of names) await remove(`/v1/tenants/${name}/tokens`);
    await changed();
  }

  async function removeAll() {
    const done: string[] = [];
    try {
      for (const name of names) await remove(`/v1/tenants/${name}`).then(() => done.push(name));
    } finally {
      if (done.length > 0) removed(done);
    }
  }
</script>

{#snippet creditFields()}
  <NumberInput label={people.length === 1 ? 'Credits' : 'Credits per person'} min={0.000001} max={1e9} required bind:value={amount} />
  <label class="form-field admin-wide">Note (optional) <input class="field" maxlength="100" bind:value={note} /></label>
{/snippet}

<div class="admin-buttons">
  {#if people[0]?.isFree === false}
    <ConfirmButton name="Add credits" icon="add" question="Add credits for {who}?" consequence="You can take back credits until they are spent." act={() => changeCredits('credits')} children={creditFields} />
    <ConfirmButton name="Take back credits" icon="subtract" question="Take back credits from {who}?" consequence="Budgets that jobs have reserved stay as they are." act={() => changeCredits('removeCredits')} children={creditFields} />
  {/if}
  <ConfirmButton name="Set quotas" icon="disk" question="Quotas of {who}" consequence="An empty field keeps its value. A lower quota deletes nothing." act={changeQuotas}>
    {#each QUOTAS as quota, i (quota.key)}
      <NumberInput label="{quota.label}{quota.kind === 'bytes' ? ' (GB)' : ''}" min={quota.kind === 'weight' ? 0.001 : 0} max={quota.max} isWhole={quota.kind === 'count'} placeholder={currentOf(quota)} bind:value={() => limits[i] ?? null, (value) => (limits[i] = value)} />
    {/each}
  </ConfirmButton>
  <ConfirmButton name="Set group" icon="person" question="Move {who} to a group?" consequence="Leave the field empty for no group." act={() => change({ group: group.trim() || null })}>
    <label class="form-field admin-wide">Group <input class="field" maxlength="100" bind:value={group} /></label>
  </ConfirmButton>
  <ConfirmButton name="New link" icon="key" question="Invite {who} again?" consequence="A link signs in one more browser or terminal, and is valid for 7 days." act={invite} />
  <ConfirmButton name="Sign out" icon="close" danger question="Sign out {who} everywhere?" consequence="All sessions, API tokens and unused links stop working. Jobs continue." act={signOut} />
  {#if people.some(({ isSuspended }) => !isSuspended)}
    <ConfirmButton name="Suspend" icon="pause" danger question="Suspend {who}?" consequence="Access ends at once, and queued jobs do not start. Running jobs continue unless you cancel them. Nothing is deleted." act={() => change({ isSuspended: true })} />
  {/if}
  {#if people.some(({ isSuspended }) => isSuspended)}
    <ConfirmButton name="End suspension" icon="play" question="End the suspension of {who}?" consequence="Their logins work again, and their queued jobs can start." act={() => change({ isSuspended: false })} />
  {/if}
  <ConfirmButton name="Delete" icon="remove" danger question="Delete {who}?" consequence="This deletes the jobs, models, files and credits of {abbreviatedList(people.map(nameOf))}. It cannot be undone." act={removeAll} />
</div>
