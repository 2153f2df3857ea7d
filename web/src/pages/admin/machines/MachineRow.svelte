<script lang="ts">
  import type { MachineChange, MachineView } from '../../../../../src/api/schemas/machines.ts';
  import { patchJson, remove } from '../../../data/api.ts';
  import { dateOf } from '../../../data/text.ts';
  import ConfirmButton from '../../../design/ConfirmButton.svelte';
  import GroupChoice from './GroupChoice.svelte';

  const { machine, groups, isOpen, changed }: { machine: MachineView; groups: readonly string[]; isOpen: boolean; changed: () => Promise<void> } = $props();
  const { health } = $derived(machine);
  const at = $derived(`/v1/operator/machines/${machine.key}`);
  /** Only the entered fields, so that a refresh of the list does not overwrite them. */
  let edits = $state<MachineChange>({});
  const facts = $derived(
    [`ID ${machine.id}`, machine.hardware, machine.reliability !== null && `expected to complete ${Math.round(100 * machine.reliability)} % of its jobs (a cautious estimate until it has done many)`].filter(Boolean),
  );
  const ending = $derived(
    `Its work and its access to data end at once, and its job moves to another machine.${isOpen ? ' While this server is open, it can return under a new ID.' : ''}`,
  );

  async function change(body: MachineChange) {
    await patchJson(at, body);
    edits = {};
    await changed();
  }
</script>

{#snippet fields()}
  <label class="form-field admin-wide">
    Name <input class="field" required maxlength="64" bind:value={() => edits.name ?? machine.name, (name) => (edits.name = name)} />
  </label>
  <GroupChoice {groups} bind:chosen={() => edits.groups ?? machine.groups, (chosen) => (edits.groups = chosen)} />
{/snippet}

<li>
  <div>
    <div class="admin-buttons">
      <b>{machine.name}</b>
      {#if health.state !== 'healthy'}<span class="admin-tag problem">{health.state === 'benched' ? `Benched until ${dateOf(health.untilS!)}` : 'Failing'}</span>{/if}
      {#each machine.groups as group (group)}<span class="admin-tag">{group}</span>{/each}
    </div>
    {#each machine.work as { job, name, tenant } (job ?? name)}
      <p>{#if job === null}Trains {name}, outside the queue{:else}Trains <a href="/jobs/{job}">{name}</a> for {tenant}{/if}</p>
    {:else}
      <p>{machine.isOnline ? (machine.isAdmitted ? 'Online, without a job' : 'Online') : `Not on offer; last seen ${dateOf(machine.seenAtS)}`}</p>
    {/each}
    {#if health.reason !== null}<p>{health.reason}</p>{/if}
    <p class="small muted">{facts.join(' · ')}</p>
  </div>
  <div class="admin-buttons">
    {#if health.state === 'benched' && machine.isAdmitted}
      <ConfirmButton name="Retry" icon="play" question="Give {machine.name} jobs again?" consequence="Do this once its owner has repaired it. If it keeps failing, it is benched again." act={() => change({ isBenched: false })} />
    {/if}
    {#if machine.state === 'approved'}
      <ConfirmButton name="Edit" icon="edit" question="Edit {machine.name}" consequence="A machine that leaves a group loses the jobs that are restricted to it." act={() => change(edits)} children={fields} />
    {:else}
      <ConfirmButton
        name="Approve"
        icon="good"
        question="Approve {machine.name}?"
        consequence="It will receive tenants' data. Anyone can choose this name, so ask the owner whether the machine's ID is {machine.id}."
        act={() => change({ ...edits, state: 'approved' })}
        children={fields}
      />
    {/if}
    {#if machine.isAdmitted}
      <ConfirmButton name="Suspend" icon="pause" danger question="Suspend {machine.name}?" consequence="{ending} You can approve it again." act={() => change({ state: 'suspended' })} />
    {/if}
    {#if machine.state !== 'removed'}
      <ConfirmButton name="Remove" icon="remove" danger question="Remove {machine.name}?" consequence="{machine.isAdmitted ? ending : 'It gets no work.'} Its owner keeps any earned credits." act={() => remove(at).then(changed)} />
    {/if}
  </div>
</li>

<style>
  span.admin-tag {
    white-space: normal;
  }
</style>
