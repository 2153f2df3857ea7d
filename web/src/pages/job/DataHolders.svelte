<script lang="ts">
  import { holderText, INCOMPLETE_HOLDERS_TEXT, restrictionText } from '../../../../src/api/schemas/machine-text.ts';
  import type { JobMachines } from '../../../../src/api/schemas/machines.ts';
  import { poll, Resource } from '../../data/resource.svelte.ts';
  import { dateOf } from '../../data/text.ts';
  import { jobPath } from './text.ts';

  /** Every machine that was given access to a job's data, whether or not it trained. */
  const { id }: { id: string } = $props();
  const resource = new Resource<JobMachines>();
  poll(() => resource.load(`${jobPath(id)}/machines`));
</script>

{#if resource.data !== undefined}
  {const { restrictTo, isComplete, machines } = $derived(resource.data)}
  <section aria-labelledby="holders">
    <h2 id="holders">Machines that held the data</h2>
    {#if restrictTo !== null}<p class="muted">The job is restricted to {restrictionText(restrictTo)}.</p>{/if}
    {#if !isComplete}<p>{INCOMPLETE_HOLDERS_TEXT}</p>{:else if machines.length === 0}<p>No machine has received the data.</p>{/if}
    <ul>
      {#each machines as machine, i (i)}
        <li>
          <span><b>{machine.name}</b> ({holderText(machine)})</span>
          <span class="small muted">{dateOf(machine.fromS)} to {machine.untilS === null ? 'now' : dateOf(machine.untilS)} · ID {machine.id}</span>
        </li>
      {/each}
    </ul>
  </section>
{/if}

<style>
  section {
    display: grid;
    gap: var(--s2);
    margin-top: var(--s6);
    overflow-wrap: anywhere;
  }
  li {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    justify-content: space-between;
    gap: 0 var(--s4);
    padding: var(--s2) 0;
    border-top: 1px solid var(--line);
  }
  b {
    font-weight: 600;
  }
</style>
