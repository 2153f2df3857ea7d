<script lang="ts">
  import NumberInput from '../../design/NumberInput.svelte';
  import { credits } from '../market/prices.ts';
  import FieldError from './FieldError.svelte';
  import { DEFAULT_DEADLINE_DAYS, type NewRunForm } from './form.svelte.ts';
  import RestrictMachines from './RestrictMachines.svelte';

  /** A tenant's limits for a job: its deadline, and its budget unless the server is free of charge. */
  const { form }: { form: NewRunForm } = $props();
  const availableMicro = $derived(form.tenant.data?.availableMicro ?? null);
</script>

<div class="form-row">
  <NumberInput label="Deadline in days" min={0.01} max={90} placeholder={String(DEFAULT_DEADLINE_DAYS)} bind:value={form.entries.days} />
  {#if availableMicro !== null}
    <NumberInput label="Budget in credits" min={0.000001} placeholder={form.quote?.suggestedBudget ?? ''} bind:value={form.entries.budget} />
    <p>You have {credits(availableMicro)} credits.</p>
  {/if}
</div>
<p class="small muted">
  If you enter a deadline, the job uses it to wait for cleaner hours. The job waits through nights and outages, so you can close this page once it is submitted. At the deadline{availableMicro === null ? '' : ', or when the budget is spent'},
  it stops and keeps the model so far.{availableMicro === null ? '' : ' Unused credits are refunded.'}
</p>
<RestrictMachines {form} />
<label class="share"><input type="checkbox" bind:checked={form.entries.sharesName} />Show the job's name to the owners of the machines that train it</label>
<FieldError problem={form.tenant.problem} />

<style>
  .share {
    display: flex;
    align-items: baseline;
    gap: var(--s2);
  }
</style>
