<script lang="ts">
  import { stateLabel } from '../../../src/coordinator/report/state-text.ts';
  import Icon from './Icon.svelte';
  import { styleOf, reasonText } from './states.ts';

  const { state, reason }: { state: string; reason?: string | undefined } = $props();
  const look = $derived(styleOf(state));
  /** Omit the reason if the state is `finished` or the reason repeats the state. */
  const why = $derived(reason === undefined || state === 'finished' || reason.includes(state) ? null : reasonText(reason));
</script>

<span class="state {look.tone}"
  ><Icon name={look.icon} /><b>{stateLabel(state)}</b>{#if why !== null}<span class="reason">{why}</span>{/if}</span
>

<style>
  .state {
    display: inline-flex;
    align-items: center;
    gap: 0.4em;
    font-size: var(--small);
    white-space: nowrap;
  }
  b {
    font-weight: 600;
  }
  .reason {
    color: var(--muted);
  }
  .training {
    color: var(--training);
  }
  .battery :global(svg) {
    color: var(--battery);
  }
  .problem {
    color: var(--problem);
  }
  .muted {
    color: var(--muted);
  }
</style>
