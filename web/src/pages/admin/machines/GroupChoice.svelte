<script lang="ts">
  let { groups, chosen = $bindable() }: { groups: readonly string[]; chosen: string[] } = $props();

  function toggle(group: string, isChosen: boolean) {
    chosen = groups.filter((each) => (each === group ? isChosen : chosen.includes(each)));
  }
</script>

{#if groups.length > 0}
  <fieldset>
    <legend class="small muted">Groups</legend>
    {#each groups as group (group)}
      <label><input type="checkbox" checked={chosen.includes(group)} onchange={({ currentTarget }) => toggle(group, currentTarget.checked)} />{group}</label>
    {/each}
  </fieldset>
{/if}

<style>
  fieldset {
    width: 100%;
    min-width: 0;
    margin: 0;
    padding: 0;
    border: 0;
  }
  label {
    display: flex;
    align-items: center;
    gap: var(--s2);
    min-height: 2.25rem;
    overflow-wrap: anywhere;
  }
</style>
