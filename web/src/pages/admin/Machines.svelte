<script lang="ts">
  import { PROVIDERS_TEXT } from '../../../../src/api/schemas/machine-text.ts';
  import type { InvitedMachine, MachineList } from '../../../../src/api/schemas/machines.ts';
  import { count } from '../../../../src/util/format.ts';
  import { patchJson, postJson, queryOf, remove, send } from '../../data/api.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import { dateOf } from '../../data/text.ts';
  import Command from '../../design/Command.svelte';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import Icon from '../../design/Icon.svelte';
  import GroupChoice from './machines/GroupChoice.svelte';
  import MachineRow from './machines/MachineRow.svelte';

  /** Which machines may receive tenants' data: approval, invitations and groups. */
  const INVITATIONS = '/v1/operator/machine-invitations';
  const GROUPS = '/v1/operator/machine-groups';
  const resource = new Resource<MachineList>();
  const list = $derived(resource.data);
  const refresh = () => resource.load('/v1/operator/machines');
  const blank = () => ({ name: '', uses: 1, groups: [] as string[] });
  let invitation = $state(blank());
  let invited = $state.raw<InvitedMachine>();
  let groupName = $state('');
  let search = $state('');
  poll(refresh);

  const matches = $derived(
    (list?.machines ?? []).filter(({ name, id, groups }) => [name, id, ...groups].join('\n').toLowerCase().includes(search.trim().toLowerCase())),
  );
  const inState = (wanted: string) => matches.filter(({ state }) => state === wanted);
  const undecided = $derived(list?.machines.filter(({ state }) => state === 'waiting').length ?? 0);
  const choose = (providers: MachineList['providers']) => patchJson('/v1/operator/enrollment', { providers }).then(refresh);

  async function invite() {
    invited = await postJson<InvitedMachine>(INVITATIONS, invitation);
    invitation = blank();
    await refresh();
  }

  async function addGroup() {
    await send(GROUPS, { name: groupName });
    groupName = '';
    await refresh();
  }
</script>

{#snippet rows(state: string, of: MachineList)}
  <ul class="admin-rows">
    {#each inState(state) as machine (machine.key)}<MachineRow {machine} groups={of.groups} isOpen={of.providers === 'open'} changed={refresh} />{/each}
  </ul>
{/snippet}

<div class="admin-head">
  <h1>Machines</h1>
  <ConfirmButton name="Invite" icon="add" question="Invite a machine" consequence="You get a link for its owner. A machine that joins with it within 7 days is approved at once." act={invite}>
    <label class="form-field admin-wide">Name of the machine or room <input class="field" required maxlength="64" bind:value={invitation.name} /></label>
    <label class="form-field">Number of machines <input class="field" type="number" required min="1" max="1000" bind:value={invitation.uses} /></label>
    <GroupChoice groups={list?.groups ?? []} bind:chosen={invitation.groups} />
  </ConfirmButton>
</div>
{#if resource.problem !== undefined}<ErrorAlert problem={resource.problem} />{/if}
{#if list !== undefined}
  {const isOpen = $derived(list.providers === 'open')}
  <div class={['mode admin-head', { open: isOpen }]}>
    <p role="status"><Icon name={isOpen ? 'attention' : 'good'} /><span>{PROVIDERS_TEXT[list.providers]}</span></p>
    {#if isOpen}
      <ConfirmButton
        name="Require approval"
        icon="good"
        question="Give jobs only to approved machines?"
        consequence="New machines then wait for you.{undecided === 0 ? '' : ` Work and access end at once for ${count(undecided, 'machine')} that you have not approved.`}"
        act={() => choose('approved')}
      />
    {:else}
      <ConfirmButton name="Open to all" icon="attention" danger question="Let any machine take jobs?" consequence="Anyone who knows this server's address can then receive the data of unrestricted jobs, including those that are queued or running." act={() => choose('open')} />
    {/if}
  </div>
  {#if list.invitations.length > 0}
    <section aria-labelledby="invitations">
      <h2 id="invitations">Invitations</h2>
      <ul class="admin-rows">
        {#each list.invitations as { id, name, groups, uses, used, expiresAtS } (id)}
          <li>
            <div>
              <b>{name}</b>
              <p class="small muted">{[`${used} of ${uses} used`, `valid until ${dateOf(expiresAtS)}`, ...groups].join(' · ')}</p>
              {#if invited?.id === id}
                <p>Send this link to the owner, who opens it in a browser. It is shown only now.</p>
                <Command text={invited.link} />
                {#each invited.notices ?? [] as notice (notice)}<p class="small">{notice}</p>{/each}
                <details class="small">
                  <summary>For a machine without a browser</summary>
                  <Command text={`heliotrope provide --market "${invited.link}"`} />
                </details>
              {/if}
            </div>
            <ConfirmButton name="Revoke" icon="close" danger question="Revoke the invitation for {name}?" consequence="Machines that have used it stay approved." act={() => remove(`${INVITATIONS}/${id}`).then(refresh)} />
          </li>
        {/each}
      </ul>
    </section>
  {/if}
  {#if list.machines.length > 8 || search !== ''}<label class="form-field">Find by name, ID or group <input class="field" type="search" bind:value={search} /></label>{/if}
  {#if matches.length === 0}<p>{search === '' ? 'No machine has connected yet. Invite one.' : 'No machine matches.'}</p>{/if}
  {#each Object.entries({ waiting: isOpen ? 'Not approved' : 'Waiting for approval', approved: 'Approved', suspended: 'Suspended' }) as [state, title] (state)}
    {#if inState(state).length > 0}
      <section aria-labelledby={state}>
        <h2 id={state}>{title}</h2>
        {@render rows(state, list)}
      </section>
    {/if}
  {/each}
  {#if inState('removed').length > 0}
    <details><summary>{count(inState('removed').length, 'removed machine')}</summary>{@render rows('removed', list)}</details>
  {/if}
  <section aria-labelledby="groups">
    <div class="admin-head">
      <h2 id="groups">Groups</h2>
      <ConfirmButton name="Add group" icon="add" question="Add a group" consequence="Visitors of this server can see its name. Edit a machine to put it into the group." act={addGroup}>
        <label class="form-field admin-wide">Group name <input class="field" required maxlength="64" bind:value={groupName} /></label>
      </ConfirmButton>
    </div>
    <p class="muted">A tenant can restrict a job to one group, such as the machines in your own building.</p>
    <ul class="admin-rows">
      {#each list.groups as name (name)}
        {const members = $derived(list.machines.filter(({ state, groups }) => state === 'approved' && groups.includes(name)))}
        <li>
          <div><b>{name}</b><p class="small muted">{count(members.length, 'approved machine')}</p></div>
          <ConfirmButton name="Remove" icon="remove" danger question="Remove the group {name}?" consequence="Its machines stay approved." act={() => remove(GROUPS + queryOf({ name })).then(refresh)} />
        </li>
      {/each}
    </ul>
  </section>
{/if}

<style>
  .mode {
    padding: var(--s3) var(--s4);
    border: 1px solid var(--line);
    border-radius: calc(2 * var(--radius));
    background: var(--raised);
  }
  .mode.open {
    border-color: var(--problem);
  }
  .mode > p {
    display: grid;
    flex: 1 1 16rem;
    grid-template-columns: auto minmax(0, 1fr);
    align-items: center;
    gap: var(--s3);
  }
</style>
