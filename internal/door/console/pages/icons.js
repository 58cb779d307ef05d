// The types of files, and the icons of the file browser.
import { h } from './dom.js'

const sheet = 'M7 3h7l5 5v11a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2z'
const frame = 'M5 4h14a2 2 0 0 1 2 2v12a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2V6a2 2 0 0 1 2-2z'
const folder = 'M2.5 6.5a2 2 0 0 1 2-2H9L11.5 7h8a2 2 0 0 1 2 2v8.5a2 2 0 0 1-2 2h-15a2 2 0 0 1-2-2z'

// Each icon is a tinted shape and lines, in a square of 24.
/** @type {Record<string, [shape: string, lines: string]>} */
const drawings = {
  Folder: [folder, ''],
  Selection: ['M10 3h6l4 4v9a2 2 0 0 1-2 2h-8a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2z', 'M4.5 7v11.5a3 3 0 0 0 3 3H16'],
  File: [sheet, 'M14 3v5h5'],
  Symlink: [sheet, 'M9 17v-2a3 3 0 0 1 3-3h3m-2-2 2 2-2 2'],
  Picture: [frame, 'm3 17 5-6 5 6 3-3 5 4M16 8a1 1 0 1 0 .01 0'],
  Video: [frame, 'm10 9 5 3-5 3z'],
  Audio: ['M9 18a2.5 2.5 0 1 0 0 .01M19 16a2.5 2.5 0 1 0 0 .01', 'M9 18V6l10-2v12M9 10l10-2'],
  PDF: [sheet, 'M10 17v-7h2.5a2 2 0 0 1 0 4H10'],
  Document: [sheet, 'M9 9h3m-3 4h6m-6 4h6'],
  Text: [sheet, 'M9 12h6m-6 4h4'],
  Spreadsheet: [frame, 'M3 9.5h18M3 15h18M10 4v16'],
  Slides: ['M3 4h18v12H3z', 'm8 21 4-5 4 5M8 12v-1m4 1V8m4 4v-2'],
  Archive: [sheet, 'M10 6h2m-2 3h2m-2 4h2v4h-2z'],
  Code: [frame, 'm10 9-3 3 3 3m4-6 3 3-3 3'],
  open: ['', 'M14 4h6v6m0-6-9 9M18 14v6H4V6h6'],
  details: ['', 'M12 3a9 9 0 1 0 .01 0M12 11v6m0-10v.5'],
  restore: ['', 'M9 5 4 10l5 5M4 10h11a5 5 0 0 1 0 10h-3'],
  download: ['', 'M12 4v11m-4-4 4 4 4-4M5 20h14'],
  copy: ['', 'M9 9h11v11H9zM5 15H4V4h11v1'],
  move: ['', folder + 'M8 13h8m-3-3 3 3-3 3'],
  rename: ['', 'm4 20 1-5L16 4l4 4L9 19zM13 7l4 4'],
  remove: ['', 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5m4-5v5'],
  close: ['', 'm6 6 12 12M18 6 6 18'],
  up: ['', 'M12 19V5m-6 6 6-6 6 6'],
}

const byExtension = new Map(
  Object.entries({
    Picture: 'jpg jpeg jfif png gif webp bmp tif tiff heic heif hif avif svg ico psd dng cr2 cr3 nef arw raf orf',
    Video: 'mp4 m4v mov 3gp 3g2 mkv webm avi mts m2ts mpg mpeg wmv flv ogv',
    Audio: 'mp3 ogg opus flac wav m4a m4b aac wma aiff',
    PDF: 'pdf',
    Document: 'doc docx odt rtf pages epub',
    Text: 'txt md log',
    Spreadsheet: 'xls xlsx ods csv tsv numbers',
    Slides: 'ppt pptx odp',
    Archive: 'zip tar gz tgz bz2 xz zst 7z rar iso dmg',
    Code: 'html css js ts json xml yaml yml toml sh py go rs c h cpp java sql',
  }).flatMap(([type, extensions]) => extensions.split(' ').map(e => [e, type])),
)

// typeOf is the type of an entry for people, and the name of its icon.
/** @param {Api.Meta} entry */
export function typeOf({ type, name }) {
  if (type === 'directory') return 'Folder'
  if (type === 'selection') return 'Selection' // of the trash: several things that were deleted together
  if (type === 'symlink') return 'Symlink'
  const dot = name.lastIndexOf('.')
  return (dot > 0 && byExtension.get(name.slice(dot + 1).toLowerCase())) || 'File'
}

/** @param {string} name */
export function icon(name) {
  const paths = drawings[name].map(d => h('path', { d }))
  return h('svg.icon', { viewBox: '0 0 24 24', 'aria-hidden': 'true', 'data-icon': name }, paths)
}
