<script lang="ts" generics="T extends string">
  /** A radio group shown as a row of tabs. */
  const {
    label,
    options,
    value,
    choose,
  }: {
    label: string;
    options: readonly { value: T; name: string; missing?: string | undefined }[];
    value: T;
    choose: (value: T) => void;
  } = $props();
  const group = $props.id();
</script>

<fieldset>
  <legend class="hidden-text">{label}</legend>
  {#each options as option (option.value)}
    <label title={option.missing} class={{ missing: option.missing !== undefined }}>
      <input
        type="radio"
        name={group}
        value={option.value}
        checked={option.value === value}
        disabled={option.missing !== undefined}
        onchange={() => choose(option.value)}
      /><span>{option.name}</span>
    </label>
  {/each}
</fieldset>

<style>
  fieldset {
    display: inline-flex;
    flex-wrap: wrap;
    gap: 0 var(--s4);
    min-width: 0;
    margin: 0;
    padding: 0;
    border: 0;
  }
  label {
    position: relative;
    cursor: pointer;
  }
  input {
    position: absolute;
    inset: 0;
    width: 100%;
    height: 100%;
    margin: 0;
    opacity: 0;
    cursor: inherit;
  }
  span {
    display: block;
    padding: var(--s1) 0;
    border-bottom: 2px solid transparent;
    color: var(--muted);
    font-weight: 500;
  }
  label:hover span {
    color: var(--ink);
  }
  input:checked + span {
    border-color: var(--training);
    color: var(--ink);
  }
  input:focus-visible + span {
    outline: 2px solid var(--training);
    outline-offset: 2px;
    border-radius: 3px;
  }
  .missing {
    cursor: default;
  }
  .missing span,
  .missing:hover span {
    color: var(--line-strong);
  }
</style>
