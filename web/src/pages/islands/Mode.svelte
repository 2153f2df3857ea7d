<script lang="ts">
  import type { IslandDetail } from '../../../../src/api/schemas/islands.ts';
  import { ApiError, command, type Problem } from '../../data/api.ts';
  import { solarModeNote } from '../../data/text.ts';
  import Choice from '../../design/Choice.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';

  /** Selects the energy mode, which decides when a home's machine may train. */
  type Mode = NonNullable<IslandDetail['mode']>;
  const { run, island, mode, energy, may, changed }: { run: string; island: string; mode: Mode; energy: IslandDetail['energy']; may: boolean; changed: () => void } = $props();
  const MODES: readonly { value: Mode; name: string }[] = [
    { value: 'off', name: 'Never' },
    { value: 'waste', name: 'Curtailed' },
    { value: 'sun-only', name: 'Solar' },
    { value: 'sun-battery', name: 'Solar + battery' },
    { value: 'always', name: 'Always' },
  ];
  const missing = $derived(may ? undefined : 'Only the owner of the island can change the mode.');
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
  <span class="muted">Training mode</span>
  <!-- Reset the selection if the change was rejected. -->
  {#key problem}<Choice label="Training mode" value={mode} options={MODES.map((each) => ({ ...each, missing: each.value === mode ? undefined : missing }))} {choose} />{/key}
</div>
{#if mode !== 'off' && mode !== 'always'}<p class="muted small">{solarModeNote(energy)}</p>{/if}
{#if problem !== undefined}<ErrorAlert {problem} />{/if}

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 var(--s4);
  }
</style>
