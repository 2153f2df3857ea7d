<script lang="ts">
  import type { Places, Replay } from '../../../../src/api/schemas/islands.ts';
  import { momentOf } from '../../charts/times.ts';
  import WorldMap from '../../charts/WorldMap.svelte';
  import { runPath } from '../../data/api.ts';
  import { placesAt } from '../../data/replay.ts';
  import { Resource } from '../../data/resource.svelte.ts';
  import Icon from '../../design/Icon.svelte';

  /** The map of an ended run, with a slider that replays daylight and island status over time. */
  const { places, run }: { places: Places; run: string } = $props();
  const asked = new Resource<Replay>();
  $effect(() => {
    asked.load(runPath(run, 'replay'));
  });
  const replay = $derived(asked.data !== undefined && asked.data.atS.length > 0 && asked.data.toS > asked.data.fromS ? asked.data : undefined);

  /** The duration of a full replay. */
  const REPLAY_MS = 40_000;
  /** The playback position from 0 to 1; null until the user starts the replay or moves the slider. */
  let share = $state<number | null>(null);
  let playing = $state(false);
  const atS = $derived(replay === undefined || share === null ? places.atS : replay.fromS + share * (replay.toS - replay.fromS));
  const shown = $derived(replay === undefined || share === null ? places : placesAt(places, replay, atS));

  function play() {
    playing = !playing;
    if (playing && (share === null || share >= 1)) share = 0;
  }

  $effect(() => {
    if (!playing) return;
    let beforeMs = performance.now();
    let frame = requestAnimationFrame(function step(nowMs) {
      share = Math.min(1, (share ?? 0) + Math.max(0, nowMs - beforeMs) / REPLAY_MS);
      beforeMs = nowMs;
      if (share >= 1) playing = false;
      else frame = requestAnimationFrame(step);
    });
    return () => cancelAnimationFrame(frame);
  });
</script>

<WorldMap places={shown} {run} over={share === null} isReplay={share !== null} />
{#if replay !== undefined}
  <div>
    <button type="button" class="button" onclick={play}><Icon name={playing ? 'pause' : 'play'} />{playing ? 'Pause' : share === null || share >= 1 ? 'Replay' : 'Continue'}</button>
    <input
      type="range"
      min="0"
      max="1"
      step="any"
      aria-label="Replay position"
      aria-valuetext="{momentOf(atS, 'UTC')} UTC"
      value={share ?? 1}
      oninput={(event) => {
        playing = false;
        share = Number(event.currentTarget.value);
      }}
    />
    <span class="muted small">{momentOf(atS, 'UTC')} UTC</span>
  </div>
{/if}

<style>
  div {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s4);
    margin-bottom: var(--s5);
  }
  input {
    flex: 1;
    min-width: 8rem;
    accent-color: var(--training);
  }
  span {
    min-width: 10rem;
    font-variant-numeric: tabular-nums;
  }
</style>
