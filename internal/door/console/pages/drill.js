// The last drill: whether a recovery was really tried, and what came of it.
import { h, bytes, count, when, command, section } from './dom.js'
import { remedy } from './remedies.js'

/** @param {Api.DrillSummary | undefined} d */
export function lastDrill(d) {
  if (!d)
    return section('Last drill', h('p', 'No recovery has been tried yet. ', remedy('strake drill --without machine')))
  const lost = `${count(d.lost_files, 'file')} (${bytes(d.lost_bytes)})`
  let outcome = h('span.ok', 'Nothing would be lost.')
  if (d.error) outcome = h('span.warn', `It could not be completed: ${d.error}.`)
  else if (d.fault) outcome = h('span.bad', `It found less than should be stored: ${d.fault}.`)
  else if (d.lost_files > d.newer_files) outcome = h('span.warn', `${lost} would be lost.`)
  else if (d.lost_files) outcome = h('span', `Only the latest changes would be lost: ${lost}.`)
  else if (d.verdict?.outcome === 'loss')
    outcome = h(
      'span.warn',
      'Nothing would be lost of the files that are there now, but the store does not survive this failure.',
    )
  else if (d.limited)
    outcome = h(
      'span',
      'Nothing would be lost by the records, but drill.download kept it from reading all that it should.',
    )
  return section(
    'Last drill',
    h('p', `Without ${d.without.join(' and ')}, at ${when(d.ended)}. `, outcome),
    !!d.unreachable?.length &&
      h('p.warn', `Also taken as lost, because they could not be reached: ${d.unreachable.join(', ')}.`),
    !d.error &&
      h(
        'p',
        h('small', `${count(d.files, 'file')} checked, ${bytes(d.read_bytes)} read back and verified. `),
        command('strake drill --last'),
      ),
    h('div.row', remedy('strake drill --without machine')),
  )
}
