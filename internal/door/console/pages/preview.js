// A look at a file, as far as browsers show such.
import { h, bytes } from './dom.js'
import { request } from './api.js'
import { url } from './paths.js'
import { isPicture, isVideo } from './thumbnails.js'

const images = /\.(jpe?g|jfif|png|gif|webp|avif|heic|heif|hif|bmp|ico|tiff?)$/i
/** @type {[RegExp, (address: string) => HTMLElement][]} */
const media = [
  [/\.(mp3|ogg|opus|flac|wav|m4a|aac)$/i, u => h('audio.preview', { src: u, controls: true, preload: 'metadata' })],
  [/\.pdf$/i, u => h('iframe.preview', { src: u, title: 'Preview' })],
]
const firstBytes = 64 << 10
const smallPicture = 512 << 10 // no larger than a rendition
const largePicture = 8 << 20 // the original is loaded only if the person asks

// viewable says whether a file's name promises something to see.
/** @param {Api.Meta} entry */
export const viewable = entry =>
  images.test(entry.name) ||
  isVideo(entry) ||
  media.some(([pattern]) => pattern.test(entry.name)) ||
  /\.(txt|md|log|csv)$/i.test(entry.name)

// preview is an element, or null where there is nothing to see.
/** @param {Api.Meta} entry @param {string} volume @param {string[]} names @param {AbortSignal} signal */
export async function preview(entry, volume, names, signal) {
  const address = url('files', volume, names)
  if (!entry.size) return null
  if (images.test(entry.name)) return picture(entry, volume, names, signal)
  if (isVideo(entry)) return video(entry, volume, names)
  const kind = media.find(([pattern]) => pattern.test(entry.name))
  if (kind) return kind[1](address)
  const resp = await request('GET', address, { signal, headers: { Range: `bytes=0-${firstBytes - 1}` } })
  const start = new Uint8Array(await resp.arrayBuffer())
  if (start.includes(0)) return null
  try {
    const text = new TextDecoder('utf-8', { fatal: true }).decode(start, { stream: true })
    return h(
      'pre.preview',
      { tabindex: '0' },
      new Text(text),
      entry.size > firstBytes && h('small', '\n… and ' + bytes(entry.size - firstBytes) + ' more'),
    )
  } catch {
    return null
  }
}

// rendition is the address of a screen-size copy; undefined where the original is as good, or may be animated.
/** @param {Api.Meta} entry @param {string} volume @param {string[]} names */
export function rendition(entry, volume, names) {
  const original =
    !/\.(tiff?|heic|heif|hif)$/i.test(entry.name) &&
    entry.size <= (/\.gif$/i.test(entry.name) ? largePicture : smallPicture)
  return isPicture(entry) && !original ? url('thumbnail', volume, names, { size: 'screen' }) : undefined
}

/** @param {Api.Meta} entry @param {string} volume @param {string[]} names @param {AbortSignal} signal */
function picture(entry, volume, names, signal) {
  const box = h('div.picture')
  /** @param {string} src @param {Action} otherwise */
  const load = (src, otherwise) => {
    const img = h('img.preview', {
      alt: entry.name,
      draggable: 'false',
      onload: () => box.replaceChildren(img),
      onerror: () => signal?.aborted || otherwise(),
      src,
    })
    signal?.addEventListener('abort', () => img.removeAttribute('src'))
    box.replaceChildren(h('p', 'Loading …'))
  }
  const original = () =>
    load(url('files', volume, names), () =>
      box.replaceChildren(h('p', 'This browser cannot show the picture. You can download it.')),
    )
  const offer = () =>
    entry.size <= largePicture
      ? original()
      : box.replaceChildren(
          h(
            'p',
            'There is no smaller copy of this picture. ',
            h('button', { onclick: original }, `Load all ${bytes(entry.size)}`),
          ),
        )
  const smaller = rendition(entry, volume, names)
  if (smaller) load(smaller, offer)
  else offer()
  return box
}

// Many browsers cannot play what phones record. Some then report an error, and others play only the sound.
/** @param {Api.Meta} entry @param {string} volume @param {string[]} names */
function video(entry, volume, names) {
  const still = () =>
    player.replaceWith(
      h(
        'div.still',
        h('img.preview', {
          alt: entry.name,
          onerror: e => e.target.remove(),
          src: url('thumbnail', volume, names, { size: 'screen' }),
        }),
        h('p', 'This browser cannot play the video. You can download it.'),
      ),
    )
  const player = h('video.preview', {
    controls: true,
    preload: 'metadata',
    onerror: still,
    onloadeddata: () => player.videoWidth || still(),
    src: url('files', volume, names),
  })
  return player
}
