<script lang="ts">
  import type { NewRunForm } from './form.svelte.ts';

  /** Sets `market.restrictTo` in the drafted run file. An edited file has its own, which is only shown. */
  const { form }: { form: NewRunForm } = $props();
  const isOpen = $derived(form.market.data?.providers !== 'approved');
  const isEdited = $derived(form.entries.edited !== null);
  const shown = $derived(isEdited ? (form.preview?.order.restrictTo ?? '') : form.entries.restrictTo);
</script>

<div class="form-row">
  <label class="form-field">
    Machines that may receive the data
    <select class="field" disabled={isEdited} bind:value={() => shown, (chosen) => (form.entries.restrictTo = chosen)}>
      <option value="">{isOpen ? 'Any machine' : 'Any that the operator admits'}</option>
      <option value="approved">{isOpen ? 'Only approved machines' : 'Only approved, even if the server opens'}</option>
      {#each form.market.data?.machineGroups ?? [] as group (group)}<option value={group}>Only the group {group}</option>{/each}
    </select>
  </label>
  {#if isEdited}<p class="small muted">Set <code>market.restrictTo</code> in your edited run file.</p>{/if}
</div>

<style>
  .form-row > label.form-field,
  .form-row select.field {
    width: 22rem;
    max-width: 100%;
  }
</style>
