<script lang="ts">
  import Icon from '../../../design/Icon.svelte';
  import DropZone from './DropZone.svelte';
  import { imageUrlOf } from './image-file.ts';
  import Prediction from './Prediction.svelte';
  import { Predicted } from './prediction.svelte.ts';

  /** Predicts one image. */
  const { run, isReady }: { run: string; isReady: boolean } = $props();
  const predicted = new Predicted();
  let url = $state<string>();

  async function predict(file: File) {
    url = await imageUrlOf(file).catch(() => undefined);
    if (url === undefined) predicted.reset(`${file.name} is not a readable image. Choose a PNG or JPEG file.`);
    else predicted.load(run, { image: url.slice(url.indexOf(',') + 1) });
  }
</script>

<div class="image">
  <DropZone accept="image/*" disabled={!isReady} onfile={predict}>
    {#if url === undefined}<Icon name="image" size={28} />{:else}<img src={url} alt="" />{/if}
    <span>Drop an image here, or choose a file</span>
  </DropZone>
  <Prediction {predicted} hint="The image is resized and normalized as in training, and is not stored." />
</div>

<style>
  .image {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(18rem, 100%), 1fr));
    gap: var(--s5) var(--s6);
  }
  img {
    width: 7rem;
    height: 7rem;
    object-fit: contain;
  }
</style>
