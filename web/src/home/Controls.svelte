<script lang="ts">
  import type { HomeOverview } from '../../../src/energy/provider-page/types.ts';
  import type { Problem } from '../data/api.ts';
  import Icon from '../design/Icon.svelte';
  import GridShare from './GridShare.svelte';
  import { home } from './home.svelte.ts';
  import Refusal from './Refusal.svelte';

  /** The mode buttons, and pause and resume. */
  const { overview }: { overview: HomeOverview } = $props();
  const MODES = [
    ['off', 'Off', 'Never trains.'],
    ['sun', 'Solar', 'Trains on solar power that your home and battery do not need.'],
    ['sun-and-battery', 'Solar + battery', 'Trains on solar surplus, and on the battery while a meter reports enough charge.'],
    ['waste', 'Curtailed', 'Trains only on curtailed solar power, or at negative prices.'],
    ['always', 'Always', 'Trains at any time outside quiet hours, on grid power if needed.'],
  ] as const;
  // Few homes have an export limit, so the others are not shown that mode.
  const modes = $derived(MODES.filter(([mode]) => mode !== 'waste' || overview.modeObstacles.waste === null));
  let problem = $state<Pick<Problem, 'detail' | 'remedy'>>();

  async function choose([mode, name]: (typeof MODES)[number]) {
    const obstacle = overview.modeObstacles[mode];
    problem =
      obstacle === null
        ? await home.send('mode', { mode })
        : { detail: `“${name}” is not available: ${obstacle}`, remedy: 'You can change that in Settings.' };
  }
  const pause = async (forS: number | null) => (problem = await home.send('pause', { forS }));
</script>

<section class="card" aria-labelledby="mode-title">
  <div class="spread">
    <h2 id="mode-title">Mode</h2>
    <span class="muted small">{MODES.find(([mode]) => mode === overview.mode)?.[2]}</span>
  </div>
  <div class="modes" role="group" aria-labelledby="mode-title">
    {#each modes as each (each[0])}
      <button type="button" aria-pressed={each[0] === overview.mode} class={{ unavailable: overview.modeObstacles[each[0]] !== null }} onclick={() => choose(each)}>
        {each[1]}
      </button>
    {/each}
  </div>
  {#if overview.mode !== 'off'}<GridShare share={overview.gridShare} />{/if}
  <div class="actions">
    <button
      type="button"
      class={['button', { primary: overview.isPaused }]}
      onclick={async () => (overview.isPaused ? (problem = await home.send('resume')) : pause(null))}
    >
      <Icon name={overview.isPaused ? 'play' : 'pause'} />{overview.isPaused ? 'Resume' : 'Pause'}
    </button>
    {#if !overview.isPaused}
      <button type="button" class="button" onclick={() => pause(7_200)}><Icon name="holding" />Pause for 2 hours</button>
    {/if}
  </div>
  <Refusal {problem} />
</section>

<style>
  .modes {
    display: flex;
    padding: var(--s1);
    border-radius: 999px;
    background: var(--inset);
  }
  .modes button {
    flex: auto;
    min-height: 2.75rem;
    padding: 0 var(--s2);
    border: 0;
    border-radius: 999px;
    background: none;
    font-weight: 500;
    line-height: 1.1;
    overflow-wrap: normal;
    cursor: pointer;
    transition: background 0.15s;
  }
  .modes button:hover {
    background: var(--line);
  }
  .modes .unavailable {
    color: var(--muted);
    font-weight: 400;
    cursor: help;
  }
  .modes button[aria-pressed="true"] {
    background: var(--training);
    color: var(--page);
  }
  .actions .button {
    flex: auto;
    justify-content: center;
  }
</style>
