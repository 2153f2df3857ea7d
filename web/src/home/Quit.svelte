<script lang="ts">
  import ConfirmButton from '../design/ConfirmButton.svelte';
  import { home } from './home.svelte.ts';

  /** Ends the program that serves this page. */
  const consequence = $derived.by(() => {
    const { overview, startAtBoot } = home.response!;
    const training =
      overview?.isIslandRunning && overview.joined === null
        ? 'This page closes. Training that was started in a terminal or as a service continues.'
        : `Training stops and this page closes.${overview?.joined?.kind === 'market' ? ' A running job gets one more minute.' : ''}`;
    return `${training} Your settings and earnings are kept.${startAtBoot === 'on' ? ' Heliotrope starts again with this machine; you can turn that off in Settings.' : ''}`;
  });
</script>

<ConfirmButton name="Quit" icon="stop" question="Quit Heliotrope?" {consequence} act={() => home.quit()} />
