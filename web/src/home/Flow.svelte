<script lang="ts">
  import type { PowerFlow } from '../../../src/energy/provider/overview/live.ts';
  import { ICONS } from '../design/icons.ts';
  import { power } from './units.ts';

  /** Solar, battery and grid above, the home and training below. Dots move in the direction of the power. */
  const { flow, hasBattery, isMoving }: { flow: PowerFlow | null; hasBattery: boolean; isMoving: boolean } = $props();

  const [TOP, HUB, BOTTOM, RADIUS] = [88, 182, 276, 27];
  /** Meters never read exactly zero. */
  const MIN_W = 5;
  const KINDS = {
    solar: { look: 'sun', names: ['Solar', 'Solar', 'Solar'] },
    battery: { look: 'battery', names: ['Battery', 'Battery discharging', 'Battery charging'] },
    grid: { look: 'grid', names: ['Grid', 'Grid import', 'Grid export'] },
    home: { look: 'house', names: ['Home', 'Home', 'Home'] },
    training: { look: 'training', names: ['Training', 'Training', 'Training'] },
  } as const;

  function nodeOf(key: keyof typeof KINDS, x: number, y: number) {
    const { look, names } = KINDS[key];
    const reading = flow?.[key] ?? null;
    const powerW = reading === null || Math.abs(reading.powerW) < MIN_W ? 0 : reading.powerW;
    const [fromX, fromY, toX, toY] = y === TOP ? [x, y + RADIUS + 12, 180, HUB] : [180, HUB, x, y - RADIUS - 12];
    const middleY = (fromY + toY) / 2;
    return {
      key,
      x,
      y,
      look,
      powerW,
      name: names[powerW === 0 ? 0 : powerW > 0 ? 1 : 2],
      value: reading === null ? 'no meter' : `${reading.isMeasured || powerW === 0 ? '' : '≈ '}${power(powerW)}`,
      isKnown: reading !== null,
      isEstimated: reading !== null && !reading.isMeasured && powerW !== 0,
      path: `M${fromX} ${fromY}C${fromX} ${middleY + 8} ${toX} ${middleY - 8} ${toX} ${toY}`,
      width: 3.5 + 3.5 * Math.min(1, Math.sqrt(Math.abs(powerW) / 6_000)),
    };
  }

  const nodes = $derived([
    nodeOf('solar', hasBattery ? 56 : 100, TOP),
    ...(hasBattery ? [nodeOf('battery', 180, TOP)] : []),
    nodeOf('grid', hasBattery ? 304 : 260, TOP),
    nodeOf('home', 100, BOTTOM),
    nodeOf('training', 260, BOTTOM),
  ]);
  const charge = $derived(flow?.batteryPercent ?? null);
  const chargeText = $derived(`${flow?.isChargeEstimated ? '≈' : ''}${Math.round(charge ?? 0)} %`);
  const description = $derived(
    [...nodes.map(({ name, value }) => `${name}: ${value}`), ...(charge === null ? [] : [`Battery at ${chargeText}`])].join('. '),
  );
</script>

<section class="card" aria-labelledby="flow-title">
  <div class="spread">
    <h2 id="flow-title">Power now</h2>
    <span class="muted small">{flow === null ? 'Reading the meters…' : nodes.some(({ isEstimated }) => isEstimated) ? '≈ estimated, not measured' : 'measured'}</span>
  </div>
  <svg viewBox="0 8 360 346" role="img" aria-label={description} class={{ moving: isMoving }}>
    {#each nodes as { key, path } (key)}<path class="track" d={path} />{/each}
    {#each nodes as { key, x, y, look, powerW, name, value, isKnown, path, width } (key)}
      {const labelY = $derived(y === TOP ? y - RADIUS - 34 : y + RADIUS + 21)}
      <g style:color="var(--{look})" class={{ active: powerW !== 0 }} data-flow={key}>
        {#if powerW !== 0}<path class={['dots', { reversed: powerW < 0 }]} d={path} stroke-width={width} />
          <path class="arrow" d="M-6 -4h12l-6 8z" transform="translate({x} {y === TOP ? y + RADIUS + 8 : y - RADIUS - 8}) rotate({powerW < 0 ? 180 : 0})" />
        {/if}
        <circle class={['disc', { gauge: key === 'battery' && charge !== null }]} cx={x} cy={y} r={RADIUS} />
        {#if key === 'battery' && charge !== null}
          <circle class="charge" cx={x} cy={y} r={RADIUS} pathLength="100" stroke-dasharray="{charge} 100" transform="rotate(-90 {x} {y})" />
          <path class="icon" d={ICONS.battery} transform="translate({x - 10} {y - 19}) scale(1.25)" />
          <text class="percent" {x} y={y + 13}>{chargeText}</text>
        {:else}
          <path class="icon" d={ICONS[look]} transform="translate({x - 14} {y - 14}) scale(1.75)" />
        {/if}
        <text class="name" {x} y={labelY}>{name}</text>
        <text class={isKnown ? 'value' : 'name'} {x} y={labelY + 22}>{flow === null ? '–' : value}</text>
      </g>
    {/each}
    <circle class="hub" cx="180" cy={HUB} r="7" />
  </svg>
</section>

<style>
  section {
    grid-template-rows: auto 1fr;
  }
  svg {
    width: 100%;
    max-width: 26rem;
    margin: auto;
    text-anchor: middle;
  }
  path {
    fill: none;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .track {
    stroke: var(--line);
    stroke-width: 2;
  }
  .dots {
    stroke: currentColor;
    stroke-dasharray: 0 13;
  }
  .arrow {
    fill: currentColor;
    stroke: currentColor;
  }
  .moving .dots {
    animation: flow 0.8s linear infinite;
  }
  .moving .reversed {
    animation-direction: reverse;
  }
  @keyframes flow {
    to {
      stroke-dashoffset: -13;
    }
  }
  .disc {
    fill: var(--raised);
    stroke: var(--line);
    stroke-width: 2.5;
  }
  .active .disc {
    fill: color-mix(in srgb, currentColor 13%, var(--raised));
  }
  .active .disc:not(.gauge) {
    stroke: currentColor;
  }
  .charge {
    fill: none;
    stroke: currentColor;
    stroke-width: 3.5;
  }
  .icon {
    stroke: var(--line-strong);
    stroke-width: 1.25;
  }
  .active .icon {
    stroke: color-mix(in srgb, currentColor 80%, var(--ink));
  }
  .hub {
    fill: var(--raised);
    stroke: var(--line-strong);
    stroke-width: 2;
  }
  .name {
    fill: var(--muted);
    font-size: 13px;
  }
  .value,
  .percent {
    fill: var(--ink);
    font-size: 20px;
    font-weight: 600;
  }
  .percent {
    font-size: 12px;
  }
</style>
