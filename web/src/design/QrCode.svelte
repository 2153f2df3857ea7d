<script lang="ts">
  import { encode } from 'uqr';

  /** A sign-in link as a QR code, black on white in both themes. */
  const { link, width }: { link: string; width: string } = $props();
  const { data, size } = $derived(encode(link, { border: 4 }));
</script>

<svg viewBox="0 0 {size} {size}" role="img" aria-label="QR code of the sign-in link" shape-rendering="crispEdges" style:width>
  <path d={data.flatMap((row, y) => row.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : ''))).join('')} />
</svg>

<style>
  svg {
    flex: none;
    border-radius: 5%;
    background: white;
    fill: black;
  }
</style>
