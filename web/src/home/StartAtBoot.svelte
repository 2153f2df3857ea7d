<script lang="ts">
  import { type Problem, postJson } from '../data/api.ts';
  import { home, problemOf } from './home.svelte.ts';
  import Refusal from './Refusal.svelte';

  /** Installs or removes the service that runs this page. It applies at once. */
  const current = $derived(home.response?.startAtBoot ?? 'off');
  let isBusy = $state(false);
  let problem = $state<Problem>();
  let warnings = $state.raw<readonly string[]>([]);

  async function set(box: HTMLInputElement) {
    isBusy = true;
    const result = await postJson<{ warnings: string[] }>('/v1/home/start-at-boot', { isOn: box.checked }).catch(problemOf);
    [warnings, problem] = 'warnings' in result ? [result.warnings, undefined] : [[], result];
    await home.refresh();
    box.checked = current !== 'off';
    isBusy = false;
  }
</script>

<div class="group">
  <label class="check">
    <input type="checkbox" checked={current !== 'off'} disabled={isBusy || current === 'other'} onchange={({ currentTarget }) => set(currentTarget)} />
    Start with this machine
  </label>
  <p class="muted small">
    {#if current === 'other'}A service that was installed in a terminal already does this.
    {:else if current === 'on'}Heliotrope runs in the background, also after a restart of this machine.
    {:else}Without this, you must start Heliotrope again after each restart of this machine. The change applies at once.{/if}
  </p>
  <Refusal {problem} />
  {#each warnings as detail (detail)}<Refusal problem={{ detail }} />{/each}
</div>
