<script lang="ts">
  import type { IslandDetail } from '../../../../src/report/api/islands.ts';
  import { ApiError, command, type Problem } from '../../data/api.ts';
  import Choice from '../../design/Choice.svelte';
  import Trouble from '../../design/Trouble.svelte';

  /** When a home lets its machine train, in the four words of its owner. */
  type Mode = NonNullable<IslandDetail['mode']>;
  const { run, island, mode, may, changed }: { run: string; island: string; mode: Mode; may: boolean; changed: () => void } = $props();
  const MODES: readonly { value: Mode; name: string }[] = [
    { value: 'off', name: 'Never' },
    { value: 'sun-only', name: 'With its sun' },
    { value: 'sun-battery', name: 'With sun and battery' },
    { value: 'always', name: 'Always' },
  ];
  const missing = $derived(may ? undefined : 'Its owner decides that.');
  let problem = $state.raw<Problem>();

  async function choose(value: Mode) {
    try {
      await command(run, { kind: 'mode', island, mode: value });
      problem = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
    changed();
  }
</script>

<div>
  <span class="muted">It trains</span>
  <!-- What was refused is not chosen. -->
  {#key problem}<Choice label="When it may train" value={mode} options={MODES.map((each) => ({ ...each, missing: each.value === mode ? undefined : missing }))} {choose} />{/key}
</div>
{#if problem !== undefined}<Trouble {problem} />{/if}

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
  }
</style>
